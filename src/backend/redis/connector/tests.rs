use std::pin::Pin;

use super::*;
use crate::backend::redis::handshake::credentials::Credentials;
use crate::backend::redis::handshake::provider::{Callback, PeerCertificate, Provider};

#[derive(Debug)]
struct NeverReturns;

impl Callback for NeverReturns {
    fn call(
        &self,
        _: Option<PeerCertificate>,
    ) -> Pin<Box<dyn Future<Output = Result<Option<Login>>> + Send>> {
        Box::pin(std::future::pending())
    }

    fn identity(&self) -> (usize, u32) {
        (0, 0)
    }
}

fn connector(credentials: Credentials) -> Connector {
    let settings = Settings {
        target: Target::Server(Endpoint::Unix("/nowhere".into())),
        database: 0,
        credentials,
        tls: None,
        connect_timeout: Duration::from_secs(5),
        command_timeout: Duration::from_secs(1),
        grace_period: Duration::ZERO,
        replication: None,
    };
    Connector::new(settings).unwrap()
}

fn dynamic_credentials() -> Credentials {
    Credentials::Dynamic(Provider(Arc::new(NeverReturns)))
}

#[tokio::test]
async fn an_idle_connection_is_kept_if_reconnecting_needs_a_javascript_callback() {
    assert!(connector(Credentials::None).is_idle_too_long(MAX_IDLE_TIME));
    assert!(!connector(dynamic_credentials()).is_idle_too_long(MAX_IDLE_TIME));
}

#[tokio::test(start_paused = true)]
async fn a_hanging_credentials_provider_fails_a_subscription_with_a_transient_error() {
    let connector = connector(dynamic_credentials());

    let subscribed = timeout(Duration::from_secs(6), connector.open_subscriber()).await;

    assert!(subscribed.unwrap().is_err_and(|error| error.is_transient()));
}

#[tokio::test(start_paused = true)]
async fn a_slow_attempt_does_not_report_the_error_of_the_previous_connection() {
    let (connector, mut failures) = (connector(dynamic_credentials()), Vec::new());
    connector.record_failure(&Cause::closed_by_server());

    let opened = connector.open(|error, age| {
        failures.push((error.to_string(), age, Instant::now()));
        true
    });
    let started = Instant::now();
    assert!(opened.await.is_err());

    failures.retain(|(_, age, at)| *at - started >= *age);
    assert!(failures[0].0.contains("credentials provider"), "{failures:?}");
}
