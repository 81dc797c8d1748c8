//! The pipeline over an in-memory stream, on a paused clock.

mod property;

use futures_util::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::oneshot::Receiver;
use tokio::task::unconstrained;
use tokio::time::advance;

use super::*;
use crate::backend::redis::command::operation::{Action, Operation};
use crate::backend::redis::settings::{Endpoint, Settings};
use crate::backend::redis::testing::{Commands, LIMIT, acquire, release, settings};

const TWO_REPLICAS: Replication = Replication { replicas: 2, timeout: Duration::from_secs(1) };
const NOSCRIPT: &str = "-NOSCRIPT No matching script.\r\n";

type Reply = Receiver<crate::Result<Value>>;

/// A pipeline and the server's end of its connection.
struct Fixture {
    pipeline: Pipeline,
    server: DuplexStream,
}

impl Fixture {
    fn new() -> Self {
        Fixture::with(None, false, 1 << 20)
    }

    /// `capacity` is the size of the socket buffers.
    fn with(replication: Option<Replication>, is_replica: bool, capacity: usize) -> Self {
        let defaults = settings(Endpoint::Unix("/nowhere".into()));
        let settings = Settings { replication, command_timeout: LIMIT, ..defaults };
        let connector = Arc::new(Connector::new(settings).unwrap());
        // Skips the `INFO` that follows the first operations.
        connector.due_checks(&[]);
        let (stream, server) = duplex(capacity);
        let client = Client::new(Box::new(stream)).now_or_never().unwrap().unwrap();
        Fixture { pipeline: Pipeline::new(client, connector, is_replica), server }
    }

    /// Makes the next write include an `INFO`.
    fn make_server_check_due(&self) {
        let connector = &self.pipeline.connector;
        *connector.server() = super::super::handshake::server::Server::at(&connector.settings);
    }

    /// Performs all I/O that is possible now.
    fn run(&mut self) -> Result<(), Cause> {
        while let Some(received) = unconstrained(self.pipeline.receive()).now_or_never() {
            received?;
        }
        Ok(())
    }

    fn send(&mut self, operation: Operation) -> Reply {
        let (pending, reply) = Pending::new(operation);
        self.pipeline.send(vec![pending]);
        self.run().unwrap();
        reply
    }

    fn reply(&mut self, bytes: &str) -> Result<(), Cause> {
        self.server.write_all(bytes.as_bytes()).now_or_never().unwrap().unwrap();
        self.run()
    }

    /// The commands that the server has received since the last call.
    fn received(&mut self) -> Vec<Vec<String>> {
        let mut commands = Commands::default();
        while let Some(Ok(1..)) = self.server.read_buf(&mut commands.0).now_or_never() {}
        std::iter::from_fn(|| commands.pop()).collect()
    }

    fn received_names(&mut self) -> Vec<String> {
        self.received().into_iter().map(|mut command| command.remove(0)).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn server_checks_are_sent_after_the_operations() {
    let mut fixture = Fixture::new();
    fixture.make_server_check_due();

    let mut released = fixture.send(release("k"));

    assert_eq!(fixture.received_names(), ["EVALSHA", "INFO"]);
    fixture.reply("*1\r\n:1\r\n").unwrap();
    assert_eq!(released.try_recv().unwrap(), Ok(Value::Int(1)));
    fixture.reply("-NOPERM no\r\n").unwrap();
    assert!(fixture.pipeline.is_idle());
}

#[tokio::test(start_paused = true)]
async fn noauth_ends_the_connection_with_a_retryable_error() {
    let mut fixture = Fixture::new();
    let mut released = fixture.send(release("k"));

    assert!(fixture.reply("-NOAUTH Authentication required.\r\n").is_err());

    assert!(matches!(released.try_recv(), Ok(Err(Error::Unreachable(_)))));
}

#[tokio::test(start_paused = true)]
async fn noscript_resends_an_operation_unless_it_was_cancelled() {
    for (is_cancelled, expected) in [(false, &["EVALSHA", "EVAL"][..]), (true, &["EVALSHA"])] {
        let mut fixture = Fixture::new();
        let _reply = Some(fixture.send(release("k"))).filter(|_| !is_cancelled);

        fixture.reply(NOSCRIPT).unwrap();

        assert_eq!(fixture.received_names(), expected);
        assert_eq!(fixture.pipeline.is_idle(), is_cancelled);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_batch_is_resent_with_the_script_only_if_the_server_needs_it() {
    const TRYAGAIN: &str = "-TRYAGAIN Multiple keys request during rehashing of slot\r\n";
    const NO_EVALSHA: &str = "-NOPERM no permissions to run the 'evalsha' command\r\n";
    let cases: [(&[&str], &[&str]); 5] = [
        (&[TRYAGAIN], &["EVALSHA", "EVALSHA"]),
        (&["*2\r\n:1\r\n-DEFERRED to the next script\r\n"], &["EVALSHA"]),
        (&[TRYAGAIN, NOSCRIPT], &["EVALSHA", "EVALSHA", "EVAL"]),
        (&[NOSCRIPT, TRYAGAIN], &["EVAL", "EVALSHA", "EVALSHA"]),
        (&[NO_EVALSHA, TRYAGAIN], &["EVAL", "EVAL", "EVAL"]),
    ];
    for (replies, resent) in cases {
        let mut fixture = Fixture::new();
        let (batch, _replies): (_, Vec<_>) =
            ["a", "b"].into_iter().map(|key| Pending::new(release(key))).unzip();
        fixture.pipeline.send(batch);
        fixture.run().unwrap();

        replies.iter().for_each(|reply| fixture.reply(reply).unwrap());

        assert_eq!(fixture.received_names()[1..], *resent, "{replies:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_reply_is_void_if_it_overtook_a_resent_release_of_the_same_key() {
    // The "busy" replies of the queue, of polling mode and of a multi-lock.
    for busy in [0, -1, -2] {
        let mut fixture = Fixture::new();
        let mut released = fixture.send(release("k"));
        let mut same_key = fixture.send(acquire("k"));
        let mut other_key = fixture.send(acquire("other"));

        // Another client has loaded the script in between.
        let busy_reply = format!("*1\r\n:{busy}\r\n");
        fixture.reply(&format!("{NOSCRIPT}{busy_reply}{busy_reply}")).unwrap();

        assert!(same_key.try_recv().unwrap().is_err_and(|error| error.is_transient()), "{busy}");
        assert_eq!(other_key.try_recv().unwrap(), Ok(Value::Int(busy)));
        fixture.reply("*1\r\n:1\r\n").unwrap();
        assert_eq!(released.try_recv().unwrap(), Ok(Value::Int(1)));
        let mut after_release = fixture.send(acquire("k"));
        fixture.reply(&busy_reply).unwrap();
        assert_eq!(after_release.try_recv().unwrap(), Ok(Value::Int(busy)));
    }
}

#[tokio::test(start_paused = true)]
async fn readonly_stops_new_operations_and_ends_the_connection_after_the_last_reply() {
    let mut fixture = Fixture::new();
    advance(Duration::from_secs(1)).await;
    let [mut first, mut second] = ["a", "b"].map(|key| fixture.send(release(key)));
    let readonly = "*1\r\n-READONLY You can't write against a read only replica.\r\n";

    fixture.reply(readonly).unwrap();
    assert!(!fixture.pipeline.accepts_more() && second.try_recv().is_err());
    assert!(fixture.reply(readonly).is_err());

    for reply in [&mut first, &mut second] {
        assert!(reply.try_recv().unwrap().is_err_and(|error| error.is_transient()));
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_first_rejection_ends_other_connections() {
    let mut fixture = Fixture::new();
    let _replies = ["a", "b"].map(|key| fixture.send(release(key)));
    let readonly = "-READONLY You can't write against a read only replica.\r\n";
    let connector = fixture.pipeline.connector.clone();
    let mut older = connector.primary.find().await.unwrap().confirm();

    fixture.reply(readonly).unwrap();
    let mut newer = connector.primary.find().await.unwrap().confirm();
    assert!(fixture.reply(readonly).is_err());

    assert!(older.wait().now_or_never().is_some());
    assert!(newer.wait().now_or_never().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_server_that_was_a_replica_in_the_handshake_receives_only_reads() {
    let mut fixture = Fixture::with(None, true, 1 << 20);
    let (write, mut released) = Pending::new(release("k"));
    let (read, mut holder) = Pending::new(Operation::new("k".into(), Action::Read));

    fixture.pipeline.send(vec![write, read]);
    fixture.run().unwrap();

    let arguments = fixture.received().concat();
    assert!(arguments.contains(&"read".into()) && !arguments.contains(&"release".into()));
    assert!(fixture.reply("*1\r\n*0\r\n:1\r\n").is_err());
    assert!(holder.try_recv().unwrap().is_ok());
    assert!(matches!(released.try_recv(), Ok(Err(Error::Unreachable(_)))));
}

#[tokio::test(start_paused = true)]
async fn a_connection_to_a_replica_is_replaced_once_another_has_found_the_primary() {
    let needs_replacement = |was_replica, is_replica| {
        let Fixture { pipeline, .. } = Fixture::with(None, was_replica, 1);
        pipeline.connector.server().is_replica = is_replica;
        pipeline.needs_replacement()
    };

    assert!(needs_replacement(true, false));
    assert!(!needs_replacement(true, true));
    assert!(!needs_replacement(false, true));
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_is_replaced_200_seconds_after_its_last_write() {
    let mut fixture = Fixture::new();
    advance(Duration::from_secs(100)).await;
    let _reply = fixture.send(release("k"));
    fixture.reply(":1\r\n").unwrap();

    advance(Duration::from_secs(199)).await;
    assert!(!fixture.pipeline.needs_replacement());
    // A cancelled operation is not written.
    let (cancelled, _) = Pending::new(release("k"));
    fixture.pipeline.send(vec![cancelled]);
    advance(Duration::from_secs(1)).await;

    assert!(fixture.pipeline.needs_replacement());
}

#[tokio::test(start_paused = true)]
async fn a_negative_reply_is_not_trusted_once_another_connection_has_found_a_replica() {
    for (bytes, is_trusted) in [(":1\r\n", true), (":0\r\n", false)] {
        let mut fixture = Fixture::new();
        let mut released = fixture.send(release("k"));
        fixture.pipeline.connector.server().is_replica = true;

        assert_eq!(fixture.reply(bytes).is_ok(), is_trusted);

        assert_eq!(released.try_recv().unwrap().is_ok(), is_trusted);
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_connection_fails_after_a_successful_probe_unless_bytes_arrive() {
    let mut fixture = Fixture::new();
    let _reply = fixture.send(release("k"));
    advance(MIN_SILENCE / 2).await;
    assert!(!fixture.pipeline.is_silent());
    advance(MIN_SILENCE / 2).await;
    assert!(
        fixture.pipeline.is_silent() && fixture.pipeline.check_timeout(BootInstant::now()).is_ok()
    );

    fixture.pipeline.probe_succeeded();
    // A server that resumes after a stall may reply to the probe first.
    assert!(
        !fixture.pipeline.needs_probe()
            && fixture.pipeline.check_timeout(BootInstant::now()).is_ok()
    );
    advance(PROBE_GRACE).await;
    assert!(fixture.pipeline.check_timeout(BootInstant::now()).is_err());

    // Part of a reply is a sign of life.
    fixture.reply("*1\r").unwrap();
    assert!(
        !fixture.pipeline.is_silent() && fixture.pipeline.check_timeout(BootInstant::now()).is_ok()
    );
    fixture.pipeline.probe_succeeded();
    assert!(fixture.pipeline.check_timeout(BootInstant::now()).is_ok());
    advance(LIMIT).await;
    assert_eq!(
        fixture.pipeline.check_timeout(BootInstant::now()).unwrap_err().code,
        Some("ETIMEDOUT")
    );
}

#[tokio::test(start_paused = true)]
async fn the_command_timeout_counts_from_the_last_reply() {
    let mut fixture = Fixture::new();
    let _replies = ["a", "b", "c"].map(|key| fixture.send(release(key)));

    for _ in 0..2 {
        advance(LIMIT * 3 / 4).await;
        assert_eq!(fixture.pipeline.check_timeout(BootInstant::now()), Ok(()));
        fixture.reply(":1\r\n").unwrap();
    }
    advance(LIMIT).await;

    assert!(fixture.pipeline.check_timeout(BootInstant::now()).is_err());
}

#[tokio::test(start_paused = true)]
async fn needless_probes_back_off_only_in_proportion_to_a_slow_handshake() {
    for (handshake, expected) in [(10, 12), (1100, 6), (5000, 5)] {
        let (mut fixture, mut probes) = (Fixture::new(), 0);
        fixture.pipeline.connector.transport.record_handshake(Duration::from_millis(handshake));

        for _ in 0..12 {
            let _reply = fixture.send(release("k"));
            advance(MAX_SILENCE).await;
            if fixture.pipeline.needs_probe() {
                probes += 1;
                fixture.pipeline.probe_was_needless();
            }
            fixture.reply(":1\r\n").unwrap();
        }

        assert_eq!(probes, expected, "after a handshake of {handshake} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_command_gets_more_time() {
    let mut fixture = Fixture::new();
    // The command contains the name twice: in the keys of the lock and of its queue.
    let _reply = fixture.send(release(&"x".repeat(100_000)));

    advance(Duration::from_secs(2)).await;
    assert!(!fixture.pipeline.is_silent());
    advance(Duration::from_secs(1)).await;
    assert!(fixture.pipeline.is_silent());
}

#[tokio::test(start_paused = true)]
async fn the_allowed_silence_follows_the_last_round_trip_within_bounds() {
    let tick = Duration::from_millis(1);
    for (round_trip, allowed) in
        [(tick, MIN_SILENCE), (MIN_SILENCE, 2 * MIN_SILENCE), (8 * MIN_SILENCE, MAX_SILENCE)]
    {
        let mut fixture = Fixture::new();
        let _first = fixture.send(release("k"));
        advance(round_trip).await;
        fixture.reply(":1\r\n").unwrap();
        let _second = fixture.send(release("k"));

        advance(allowed - tick).await;
        assert!(!fixture.pipeline.is_silent(), "{round_trip:?}");
        advance(tick).await;
        assert!(fixture.pipeline.is_silent(), "{round_trip:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn wait_holds_back_the_grant_and_new_operations_and_extends_the_timeouts() {
    let mut fixture = Fixture::with(Some(TWO_REPLICAS), false, 1 << 20);
    let mut grant = fixture.send(acquire("k"));
    fixture.reply("*1\r\n$1\r\n1\r\n").unwrap();
    assert_eq!(fixture.received_names(), ["EVALSHA", "WAIT"]);
    assert!(grant.try_recv().is_err() && !fixture.pipeline.accepts_more());

    advance(TWO_REPLICAS.timeout).await;
    assert!(!fixture.pipeline.is_silent());
    advance(MIN_SILENCE).await;
    assert!(fixture.pipeline.is_silent());
    advance(LIMIT - MIN_SILENCE - TWO_REPLICAS.timeout).await;
    assert!(fixture.pipeline.check_timeout(BootInstant::now()).is_ok());
    advance(TWO_REPLICAS.timeout).await;
    assert!(fixture.pipeline.check_timeout(BootInstant::now()).is_err());
}
