//! A private Redis server on a free port, which is stopped when the test ends.

use std::ffi::OsString;
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use dist_lock::backend::redis::Settings;
use dist_lock::backend::redis::settings::{Credentials, Endpoint, Login, Target};
use redis::FromRedisValue;

const START_LIMIT: Duration = Duration::from_secs(60);

/// Where `scripts/setup.js` puts a server if the machine has none.
const INSTALLED: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/target/programs/redis-server/bin/redis-server");

/// The servers to try: the one that `REDIS_SERVER` names, or else those on the `PATH` and ours.
fn programs() -> Vec<OsString> {
    match std::env::var_os("REDIS_SERVER").filter(|named| !named.is_empty()) {
        Some(named) => vec![named],
        None => vec!["redis-server".into(), "valkey-server".into(), INSTALLED.into()],
    }
}

fn free_port() -> u16 {
    let address = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
    address.expect("no free port").port()
}

/// A running server.
pub struct Server {
    process: Child,
    port: u16,
    _directory: tempfile::TempDir,
}

impl Server {
    /// Starts a server, and returns once it replies to `PING`.
    pub fn start() -> Self {
        Self::start_with(Vec::new)
    }

    /// Starts a Cluster node that has no slots and knows no other node.
    pub fn start_cluster_node() -> Self {
        let bus_port = || free_port().to_string();
        Self::start_with(|| {
            vec!["--cluster-enabled".into(), "yes".into(), "--cluster-port".into(), bus_port()]
        })
    }

    fn start_with(arguments: impl Fn() -> Vec<String>) -> Self {
        // Another process may take the free port before the server binds it, so retry with a new
        // one.
        (0..5)
            .find_map(|_| Self::try_start(&arguments()))
            .unwrap_or_else(|| panic!("none of {:?} started", programs()))
    }

    fn try_start(arguments: &[String]) -> Option<Self> {
        let port = free_port();
        let directory = tempfile::tempdir().ok()?;
        let process = programs().into_iter().find_map(|program| {
            Command::new(program)
                .args(["--port", &port.to_string(), "--bind", "127.0.0.1"])
                .args(["--save", "", "--appendonly", "no"])
                .args(arguments)
                // Redis 7.2 and newer exit at once if the user's locale is not installed.
                .env("LC_ALL", "C")
                .current_dir(&directory)
                .stdout(Stdio::null())
                .spawn()
                .ok()
        })?;
        let mut server = Server { process, port, _directory: directory };
        let started = Instant::now();
        while started.elapsed() < START_LIMIT {
            if server.process.try_wait().ok()?.is_some() {
                return None;
            }
            let reply: redis::RedisResult<String> = server
                .client()
                .get_connection()
                .and_then(|mut connection| redis::cmd("PING").query(&mut connection));
            if reply.is_ok() {
                return Some(server);
            }
            std::thread::yield_now();
        }
        None
    }

    /// The server's port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The settings for connecting to this server.
    pub fn settings(&self) -> Settings {
        Settings {
            target: Target::Server(Endpoint::Tcp {
                host: "127.0.0.1".into(),
                port: self.port,
                family: None,
            }),
            database: 0,
            credentials: Credentials::None,
            tls: None,
            connect_timeout: Duration::from_secs(10),
            command_timeout: Duration::from_secs(5),
            grace_period: Duration::ZERO,
            replication: None,
        }
    }

    /// The settings for a user that may use every command and key, but no channel.
    pub fn settings_without_pubsub(&self) -> Settings {
        self.settings_of_user("poller", &["~*", "resetchannels", "+@all"])
    }

    /// The settings for a user that has only these ACL rules.
    pub fn settings_of_user(&self, name: &str, rules: &[&str]) -> Settings {
        self.query::<()>(&[&["ACL", "SETUSER", name, "reset", "on", ">pw"], rules].concat());
        let login = Login { username: Some(name.into()), password: "pw".into() };
        Settings { credentials: Credentials::Fixed(login.into()), ..self.settings() }
    }

    /// Runs a command on a separate connection.
    pub fn query<T: FromRedisValue>(&self, words: &[&str]) -> T {
        let mut connection = self.connection();
        let mut command = redis::cmd(words[0]);
        command.arg(&words[1..]).query(&mut connection).expect("the command failed")
    }

    /// Opens a separate connection, for tests that run many commands.
    pub fn connection(&self) -> redis::Connection {
        self.client().get_connection().expect("cannot connect to the server")
    }

    fn client(&self) -> redis::Client {
        redis::Client::open(("127.0.0.1", self.port)).expect("a valid address")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
