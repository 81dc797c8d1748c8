use std::pin::Pin;

use super::*;
use crate::backend::redis::handshake::credentials::{Callback, Credentials, Provider, Shown};

#[derive(Debug)]
struct Silent;

impl Callback for Silent {
    fn call(
        &self,
        _: Option<Shown>,
    ) -> Pin<Box<dyn Future<Output = Result<Option<Login>>> + Send>> {
        Box::pin(std::future::pending())
    }

    fn identity(&self) -> (usize, u32) {
        (0, 0)
    }
}

fn opener(credentials: Credentials) -> Connector {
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

fn asked() -> Credentials {
    Credentials::Dynamic(Provider(Arc::new(Silent)))
}

#[tokio::test]
async fn an_idle_connection_is_kept_if_the_program_would_have_to_help_with_the_next() {
    assert!(opener(Credentials::None).is_idle_too_long(FORGOTTEN));
    assert!(!opener(asked()).is_idle_too_long(FORGOTTEN));
}

#[tokio::test(start_paused = true)]
async fn credentials_that_never_come_do_not_keep_a_subscription_from_being_tried_again() {
    let opener = opener(asked());

    let subscribed = timeout(Duration::from_secs(6), opener.open_subscriber()).await;

    assert!(subscribed.unwrap().is_err_and(|error| error.is_transient()));
}

#[tokio::test(start_paused = true)]
async fn that_a_connection_was_closed_is_not_given_as_the_reason_why_the_next_takes_long() {
    let (opener, mut told) = (opener(asked()), Vec::new());
    opener.record_failure(&Cause::closed_by_server());

    let opened = opener.open(|error, age| told.push((error.to_string(), age, Instant::now())));
    let began = Instant::now();
    assert!(opened.await.is_err());

    told.retain(|(_, age, at)| *at - began >= *age);
    assert!(told[0].0.ends_with("the credentials provider has not returned"), "{told:?}");
}
