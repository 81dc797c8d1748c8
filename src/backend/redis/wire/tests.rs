//! What must hold whatever a server says, in whatever pieces, and wherever the connection ends.

mod random;

use tokio::sync::oneshot::Receiver;

use super::super::step::{Action, Step};
use super::*;

const LIMIT: Duration = Duration::from_secs(5);
const TWO: Replication = Replication { replicas: 2, timeout: Duration::from_secs(1) };

type Answer = Receiver<crate::Result<Value>>;

fn terms(replication: Option<&Replication>) -> Terms<'_> {
    let dialect = Dialect { queue: true, met_version_2: false, in_full: false, process: "p" };
    Terms {
        dialect,
        is_replica: false,
        refused: None,
        is_divided: false,
        replication,
        forgotten: None,
    }
}

const fn plain() -> Terms<'static> {
    let dialect = Dialect { queue: true, met_version_2: false, in_full: false, process: "p" };
    Terms {
        dialect,
        is_replica: false,
        refused: None,
        is_divided: false,
        replication: None,
        forgotten: None,
    }
}

fn release(id: &str) -> (Vec<Pending>, Answer) {
    let (pending, answered) =
        Pending::new(Step::new("k".into(), Action::Release { id: id.into() }));
    (vec![pending], answered)
}

/// What leaves now.
fn leaves(wire: &mut Wire) -> String {
    let text = String::from_utf8(wire.unsent().to_vec()).unwrap();
    wire.sent(text.len());
    text
}

/// A wire on which a step is under way since now.
fn asked() -> (Wire, Answer, Moment) {
    let (mut wire, now) = (Wire::default(), Moment::now());
    let (steps, answer) = release("a");
    wire.send(steps, Vec::new(), plain(), now);
    leaves(&mut wire);
    (wire, answer, now)
}

#[test]
fn a_connection_on_which_no_step_was_sent_is_forgotten_like_others() {
    let now = Moment::now();
    let mut wire = Wire::new(false, false, now);
    let (steps, answer) = release("a");
    drop(answer);
    wire.send(steps, Vec::new(), plain(), now);

    let after = Duration::from_secs(200);
    assert_eq!(wire.silence(now + after), after);
}

#[test]
fn questions_leave_behind_the_steps_that_they_must_not_delay() {
    let mut wire = Wire::default();
    let questions = vec![(Topic::Info, redis::cmd("INFO"))];
    wire.send(release("a").0, questions, plain(), Moment::now());

    let sent = leaves(&mut wire);

    assert!(sent.find("EVALSHA").unwrap() < sent.find("INFO").unwrap());
    let heard = wire.receive(b"*1\r\n:1\r\n-NOPERM no\r\n", plain(), Moment::now()).unwrap();
    assert!(matches!(heard.facts.as_slice(), [(Topic::Info, Value::ServerError(_))]));
    assert!(wire.is_quiet());
}

#[test]
fn what_the_system_takes_in_pieces_leaves_whole() {
    let mut wire = Wire::default();
    wire.send(release("first").0, Vec::new(), plain(), Moment::now());
    let start = wire.unsent()[..20].to_vec();
    wire.sent(20);
    wire.send(release("last").0, Vec::new(), plain(), Moment::now());

    let sent = String::from_utf8(start).unwrap() + &leaves(&mut wire);

    assert_eq!(sent.matches("EVALSHA").count(), 2);
    assert!(sent.ends_with("$4\r\nlast\r\n") && wire.unsent().is_empty());
}

#[test]
fn a_server_that_wants_a_password_now_is_asked_again_over_a_new_connection() {
    let (mut wire, mut answer, now) = asked();

    assert!(wire.receive(b"-NOAUTH Authentication required.\r\n", plain(), now).is_err());

    let error = answer.try_recv().unwrap().unwrap_err();
    assert!(matches!(error, Error::Unreachable(_)), "{error}");
}

#[test]
fn a_step_that_nobody_waits_for_any_more_is_not_sent_again() {
    let (mut wire, answer, now) = asked();
    drop(answer);

    wire.receive(b"-NOSCRIPT No matching script.\r\n", plain(), now).unwrap();

    assert!(wire.is_quiet() && wire.unsent().is_empty());
}

#[test]
fn who_was_refused_a_lock_whose_release_had_to_be_sent_again_asks_again() {
    let acquire = |key: &str| {
        let (mut pending, acquired) = random::pending(1, false);
        pending.step.key = key.into();
        (vec![pending], acquired)
    };
    // One that is taken; one that is taken where there is no queue, or one of several.
    for taken in [0, -1, -2] {
        let (mut wire, mut released, now) = asked();
        let (same, mut acquired) = acquire("k");
        let (other, mut refused) = acquire("another");
        wire.send(same, Vec::new(), plain(), now);
        wire.send(other, Vec::new(), plain(), now);

        // Somebody else has sent the script in between.
        let is_taken = format!("*1\r\n:{taken}\r\n");
        let replies = format!("-NOSCRIPT No matching script.\r\n{is_taken}{is_taken}");
        wire.receive(replies.as_bytes(), plain(), now).unwrap();

        assert!(acquired.try_recv().unwrap().is_err_and(|error| error.is_transient()), "{taken}");
        assert_eq!(refused.try_recv().unwrap(), Ok(Value::Int(taken)), "nobody lets go of it");
        wire.receive(b"*1\r\n:1\r\n", plain(), now).unwrap();
        assert_eq!(released.try_recv().unwrap(), Ok(Value::Int(1)));
        let (same, mut acquired) = acquire("k");
        wire.send(same, Vec::new(), plain(), now);
        wire.receive(is_taken.as_bytes(), plain(), now).unwrap();
        assert_eq!(acquired.try_recv().unwrap(), Ok(Value::Int(taken)), "somebody else has it");
    }
}

#[test]
fn a_replica_gets_no_more_steps_and_is_left_once_it_has_refused_all_that_it_got() {
    let (mut wire, mut first, now) = asked();
    let (steps, mut second) = release("b");
    wire.send(steps, Vec::new(), plain(), now);
    let refusal = b"*1\r\n-READONLY You can't write against a read only replica.\r\n";

    wire.receive(refusal, plain(), now).unwrap();
    assert!(!wire.takes_more(plain()) && second.try_recv().is_err());
    assert!(wire.receive(refusal, plain(), now).is_err());

    for answer in [&mut first, &mut second] {
        let error = answer.try_recv().unwrap().unwrap_err();
        assert!(error.is_transient(), "another server may be there at the next try");
    }
}

#[test]
fn who_was_a_replica_is_asked_only_to_read_whatever_it_would_answer_by_now() {
    let (mut wire, now) = (Wire { is_replica: true, ..Wire::default() }, Moment::now());
    let (mut steps, mut released) = release("a");
    let (read, mut holder) = Pending::new(Step::new("k".into(), Action::Read));
    steps.push(read);

    wire.send(steps, Vec::new(), plain(), now);

    let sent = leaves(&mut wire);
    assert!(sent.contains("read") && !sent.contains("release"), "{sent}");
    assert!(wire.receive(b"*1\r\n*0\r\n:1\r\n", plain(), now).is_err(), "it is of no more use");
    assert!(holder.try_recv().unwrap().is_ok());
    assert!(matches!(released.try_recv(), Ok(Err(Error::Unreachable(_)))));
}

#[test]
fn a_connection_to_a_replica_is_spent_once_another_has_found_the_primary() {
    let (wire, now) = (Wire { is_replica: true, ..Wire::default() }, Moment::now());

    assert!(!wire.is_spent(Terms { is_replica: true, ..plain() }, now));
    assert!(wire.is_spent(plain(), now));
    assert!(!Wire::default().is_spent(Terms { is_replica: true, ..plain() }, now));
}

#[test]
fn a_connection_is_spent_after_a_long_silence_unless_it_is_to_be_kept() {
    let (mut wire, _answer, now) = asked();
    wire.receive(b":1\r\n", plain(), now).unwrap();
    let after = Duration::from_secs(200);
    let forgets = Terms { forgotten: Some(after), ..plain() };

    assert!(!wire.is_spent(forgets, now + after / 2));
    assert!(wire.is_spent(forgets, now + after));
    assert!(!wire.is_spent(plain(), now + after));
}

#[test]
fn once_another_connection_has_found_a_replica_a_yes_counts_and_a_no_does_not() {
    for (reply, counts) in [(b":1\r\n", true), (b":0\r\n", false)] {
        let (mut wire, mut answer, now) = asked();

        let heard = wire.receive(reply, Terms { is_replica: true, ..plain() }, now);

        assert_eq!((heard.is_ok(), answer.try_recv().unwrap().is_ok()), (counts, counts));
    }
}

#[test]
fn a_connection_is_given_up_if_the_server_is_silent_on_it_and_answers_others() {
    let (mut wire, _answer, start) = asked();
    assert!(!wire.is_silent(start + PATIENCE / 2));
    let late = start + PATIENCE;
    assert!(wire.is_silent(late) && wire.check(LIMIT, late).is_ok());

    wire.answers_others(late);
    assert!(wire.check(LIMIT, start).is_ok(), "a reply may have arrived since");
    assert!(wire.check(LIMIT, late).is_err());
    // Part of a reply is a sign of life.
    wire.receive(b"*1\r", plain(), late).unwrap();

    assert!(wire.check(LIMIT, late).is_ok() && !wire.is_silent(late));
    wire.answers_others(late);
    assert!(wire.check(LIMIT, late).is_ok());
    assert!(wire.check(LIMIT, start + LIMIT).is_err(), "it takes too long all the same");
}

#[test]
fn a_long_command_has_time_to_travel_though_the_system_has_taken_it() {
    let (mut wire, now) = (Wire::default(), Moment::now());
    let (steps, _answer) = release(&"x".repeat(200_000));
    wire.send(steps, Vec::new(), plain(), now);
    leaves(&mut wire);

    let is_silent = |seconds| wire.is_silent(now + Duration::from_secs(seconds));

    assert_eq!([2, 3].map(is_silent), [false, true]);
}

#[test]
fn a_server_that_always_takes_long_is_waited_for_longer_but_not_for_ever() {
    let (mut wire, _answer, start) = asked();
    let mut answer = |took: Duration| {
        wire.receive(b"*1\r\n:1\r\n", plain(), start + took).unwrap();
        wire.send(release("next").0, Vec::new(), plain(), start);
        leaves(&mut wire);
        let is_silent = |after| wire.is_silent(start + took + after);
        [PATIENCE, 2 * PATIENCE, LONGEST_PATIENCE].map(is_silent)
    };

    assert_eq!(answer(PATIENCE / 2), [true, true, true]);
    assert_eq!(answer(PATIENCE), [false, true, true]);
    assert_eq!(answer(10 * PATIENCE), [false, false, true]);
}

#[test]
fn a_server_that_waits_for_replicas_has_that_much_more_time() {
    let (mut wire, now) = (Wire::default(), Moment::now());
    wire.send(vec![random::pending(1, false).0], Vec::new(), terms(Some(&TWO)), now);
    leaves(&mut wire);
    let terms = terms(Some(&TWO));
    wire.receive(b"*1\r\n$1\r\n1\r\n", terms, now).unwrap();

    assert!(!wire.takes_more(terms), "what comes now would wait, too");
    assert!(!wire.is_silent(now + TWO.timeout) && wire.is_silent(now + TWO.timeout + PATIENCE));
    assert!(wire.check(LIMIT, now + LIMIT).is_ok());
    assert!(wire.check(LIMIT, now + LIMIT + TWO.timeout).is_err());
}
