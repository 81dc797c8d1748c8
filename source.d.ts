/**
 * Where the locks are: one server, or a list of independent ones.
 *
 * With a list, a lock is held by whoever has it on a majority of the servers, so use an odd number. They must
 * not replicate each other, and one that restarts must either keep its data or stay away for the longest
 * `ttl`. There is no queue and no fencing token. The manager closes when so many of its clients are closed that
 * the rest are no majority.
 */
export type Source = SourceOfOne | readonly SourceOfOne[]

/**
 * One server: a client, a URL or settings. Only a client may leave out the address.
 *
 * - `redis://[[username]:password@]host[:port][/db]`, or `valkey://…`
 * - `rediss://…`, `valkeys://…`: the same with TLS
 * - `redis+sentinel://[[username]:password@]host[:port][,host[:port]…][/db]?name=mymaster`: the
 *   primary that these sentinels report. The credentials are the primary's; those of the sentinels go into the
 *   parameters `sentinelUsername` and `sentinelPassword`. `rediss+sentinel://` uses TLS for both
 * - `unix:///path/to/redis.sock[?db=1&username=…&password=…]`
 * - `redis+cluster://[[username]:password@]host[:port][,host[:port]…]`: a Cluster, found through some of its
 *   nodes; also `valkey+cluster:`, and with TLS `rediss+cluster:`, `valkeys+cluster:`
 * - `memory:` or `memory:name`: no server; locks between the threads of this process
 *
 * Special characters in a password are percent-encoded. In a parameter, so is `+`, which stands for a space there.
 */
export type SourceOfOne = Client | Settings | ClientOptions | Url | string

/**
 * A client object, connected or not: node_redis 0.8 to 3, `redis` and `@redis/client` 4 to 6,
 * ioredis 3 to 6 (also with `sentinels`), or iovalkey; for a Cluster, a cluster client of one of these, except
 * that of `redis` 4 and 5.0. The options of that one, and of a client made by `createSentinel`, cannot be read: pass them
 * as settings. A pool, and a client made by `createMultiDbClient`, are refused.
 *
 * The server, database, credentials, TLS settings and key prefix of a client are read when they are
 * needed, so they may change until then; but to change a list of nodes or a `natMap`, replace it. While the client is
 * closed, so is the manager; but running requests keep their locks until their callbacks end.
 *
 * Put the database and the login into the client's options. Of what was called before `distLock()`, these cannot be seen: a
 * `select()` on `redis` 4 and 5 before 5.12, a raw `SELECT` or an `auth()` on `redis` 4 to 6 and `ioredis`; and on `redis` 4
 * to 6, any that is still under way. Nor can a `database` beside a URL that ends in `/0`, on `redis` 5 before 5.12. Locks would
 * go to another database than the client's commands.
 *
 * To learn its database, a client of `redis` 5 or 6 is given a `PING` that is aborted already, once for each connection. Tracing shows that.
 *
 * Give `redis` clients of different servers or databases their own options, each with its own `socket`, also in
 * `duplicate({ url, socket })`. They write the address of a `url` into that object, and the locks of one could go where the other's do.
 *
 * node_redis up to 3 and ioredis buffer commands until they are connected, and ioredis sends those again that had no
 * answer. Those may be writes under the lock, so a release waits for them (`connectTimeout` at most), and for earlier
 * releases. Until then, other calls find the lock held. It does not wait with `redis` 4 and newer, `enableAutoPipelining`,
 * a cluster client or a list of clients: there, await your commands before you release.
 */
export type Client = NodeRedisClient | LegacyNodeRedisClient | IORedisClient | ClusterClient

/** A client of `redis` or `@redis/client`, 4 to 6. */
export interface NodeRedisClient {
  readonly isOpen: boolean
  sendCommand(...args: any[]): any
}

/** A client of `redis`, 0.8 to 3. */
export interface LegacyNodeRedisClient {
  send_command(...args: any[]): any
}

/** A client of ioredis or iovalkey. */
export interface IORedisClient {
  sendCommand(...args: any[]): any
  readonly status: string
  readonly options: object
}

/** A cluster client of ioredis or iovalkey, or of `redis` or `@redis/client`, 5 and 6. */
export type ClusterClient = IORedisCluster | NodeRedisCluster

export interface IORedisCluster {
  readonly isCluster?: boolean
  nodes(role?: any): any[]
}

export interface NodeRedisCluster {
  readonly masters: any[]
  readonly slots: any[]
}

/** A `URL` object. */
export interface Url {
  readonly href: string
  readonly protocol: string
}

/**
 * The options that you have for your client: those of `redis` (`url`, `socket`, `database`; or `rootNodes` for a
 * Cluster), those of ioredis, or a `url` beside other settings, as for BullMQ. What says where and how to connect
 * applies; `db` and `keyPrefix` do even where your client would ignore them, unless the URL names a database; `/0` beside
 * another one is refused, and so is `db` beside `socket`. How a client retries or queues does not matter here.
 */
export type ClientOptions = (
  | Settings
  | (RedisOptions & { readonly url: string | Url })
  | (RedisOptions & { readonly socket: object })
  | { readonly rootNodes: readonly object[]; readonly defaults?: object }
) & { readonly [name in IgnoredOption]?: unknown }

/** Options of `redis` beside its `url` or `socket`. */
export interface RedisOptions extends CommonSettings {
  /** The number of the database, unless the URL has one. */
  database?: number

  /** Asked for user and password at each connection. */
  credentialsProvider?: object
}

/** Options that say how a client works, and are ignored here. There are more of them. */
export type IgnoredOption =
  | 'commandTimeout'
  | 'connectTimeout'
  | 'connectionName'
  | 'disableOfflineQueue'
  | 'enableAutoPipelining'
  | 'enableOfflineQueue'
  | 'enableReadyCheck'
  | 'keepAlive'
  | 'lazyConnect'
  | 'maxRetriesPerRequest'
  | 'noDelay'
  | 'pingInterval'
  | 'reconnectOnError'
  | 'retryStrategy'

/**
 * A server by its `host`, by the `path` of its unix socket, or by the `sentinels` that watch it; or some nodes of
 * a Cluster.
 */
export type Settings = HostSettings | SocketSettings | SentinelSettings | ClusterSettings

export interface HostSettings extends CommonSettings {
  /** Its name or address. */
  host: string

  /** @default 6379 */
  port?: number

  /**
   * The kind of address to use where the host has several: 4 for IPv4, 6 for IPv6, 0 for either.
   * @default 0
   */
  family?: 0 | 4 | 6

  /**
   * Encrypts the connection: `true`, or how.
   * @default false
   */
  tls?: boolean | TlsSettings

  path?: undefined
  sentinels?: undefined
  cluster?: undefined
}

export interface ClusterSettings extends CommonSettings {
  /**
   * Some of the nodes, as `{ host, port }`, a URL, or `'host:port'`. The other primaries are found through them; so
   * list a replica, too, or a name that follows the nodes, if all primaries may be replaced while the process is idle.
   */
  cluster: readonly (ClusterNode | Url | string)[]

  /**
   * Maps the addresses that the nodes report to addresses that can be reached from here.
   * @default none
   */
  natMap?: { readonly [address: string]: { readonly host: string; readonly port: number } }

  /**
   * The kind of address to use where a host has several: 4 for IPv4, 6 for IPv6, 0 for either.
   * @default 0
   */
  family?: 0 | 4 | 6

  /**
   * Encrypts the connections: `true`, or how. `false` turns that off even for nodes in `cluster` with `rediss:`.
   * @default as the nodes say
   */
  tls?: boolean | TlsSettings

  /**
   * The database that holds the locks. Values other than 0 need Valkey 9 with `cluster-databases`. The database of a
   * Cluster client is not used. Locks in different databases do not exclude each other, so stop all processes before
   * you change it.
   * @default 0
   */
  db?: number

  host?: undefined
  path?: undefined
  sentinels?: undefined
}

/** A node of a Cluster. */
export interface ClusterNode {
  /**
   * Its name or address.
   * @default 'localhost'
   */
  host?: string

  /** @default 6379 */
  port?: number
}

export interface SocketSettings extends CommonSettings {
  /** The unix socket it listens on. */
  path: string

  host?: undefined
  sentinels?: undefined
  cluster?: undefined
  tls?: false
}

export interface SentinelSettings extends CommonSettings {
  /** The sentinels, each with its `host`, also in a client. List all of them, so that it does no harm if one is down. */
  sentinels: readonly SentinelAddress[]

  /** The name under which the sentinels monitor the primary. */
  name: string

  /**
   * The ACL user at the sentinels.
   * @default none
   */
  sentinelUsername?: string

  /**
   * The password at the sentinels; `password` is for the primary.
   * @default none
   */
  sentinelPassword?: string

  /**
   * Encrypts the connections to the sentinels: `true`, or how.
   * @default false
   */
  sentinelTLS?: boolean | TlsSettings

  /**
   * Encrypts the connections to the primary: `true`, or how.
   * @default false
   */
  tls?: boolean | TlsSettings

  /**
   * Maps the `host:port` that the sentinels report to an address that can be reached from here.
   * @default none
   */
  natMap?: { readonly [address: string]: { readonly host: string; readonly port: number } }

  host?: undefined
  path?: undefined
  cluster?: undefined
}

export interface SentinelAddress {
  /** Its name or address. */
  host: string

  /** @default 26379 */
  port?: number

  /**
   * The kind of address to use: 4 for IPv4, 6 for IPv6, 0 for either.
   * @default 0
   */
  family?: 0 | 4 | 6
}

export interface CommonSettings {
  /**
   * The number of the database.
   * @default 0
   */
  db?: number

  /**
   * The ACL user.
   * @default none: Redis takes the user `default`
   */
  username?: string

  /**
   * The password, or a function that returns it, called for every connection: for tokens that expire. It gets no
   * `this`, so bind a method.
   * @default none
   */
  password?: string | ((this: void) => string | Promise<string>)

  /**
   * Called for every connection; returns both user and password, instead of `username` and `password`. If Redis
   * refuses them it is called again, until the deadline of the call that needs the connection. It gets no `this`, so bind
   * a method.
   * @default none
   */
  credentials?: (this: void) => Credentials | Promise<Credentials>

  /**
   * A prefix of every key that is not part of `lock.key`, like the key prefix of a client. Set it if other
   * processes create their managers from a client with this prefix.
   * @default ''
   */
  keyPrefix?: string
}

export interface Credentials {
  username?: string
  /** Without it, nobody logs in; for a user who needs none, return any text. */
  password?: string
}

/**
 * TLS, in the words of Node's `tls.connect`, where each option takes what it takes there. Other options of it that say
 * whom to trust or how to encrypt are refused; unknown ones are ignored, as in Node.
 */
export interface TlsSettings {
  /**
   * The certificate authorities to trust, instead of the default ones.
   * @default those that Node trusts (`NODE_EXTRA_CA_CERTS` adds to them), and those of the system
   */
  ca?: Pem | readonly Pem[]

  /**
   * Whether to trust any authority in `ca`; `false` trusts only those that signed themselves, and those they vouch for.
   * @default true; as in Node, false with a `pfx`
   */
  allowPartialTrustChain?: boolean

  /**
   * The client certificate, together with its `key`, if the server asks for one.
   * @default none
   */
  cert?: Pem | readonly Pem[]

  /**
   * The private key of `cert`.
   * @default none
   */
  key?: Pem | readonly (Pem | { pem: Pem; passphrase?: string })[]

  /**
   * The client certificate and its key in one PKCS #12 file, instead of `cert` and `key`.
   * @default none
   */
  pfx?:
    | string
    | Uint8Array
    | readonly (string | Uint8Array | { buf: string | Uint8Array; passphrase?: string })[]

  /**
   * The passphrase of `key` or `pfx`.
   * @default none
   */
  passphrase?: string

  /**
   * The name the server's certificate must be for.
   * @default the host
   */
  servername?: string

  /**
   * Says whether a trusted certificate is that of the host, instead of the rules for its names: an error if not.
   * It gets the certificate as Node's `tls` describes it, and is called for each connection.
   * @default Node's own
   */
  checkServerIdentity?: (host: string, certificate: any) => Error | undefined

  /**
   * `false` accepts any certificate: anybody between this process and Redis can then read and change everything.
   * @default true, unless `NODE_TLS_REJECT_UNAUTHORIZED` is `0`
   */
  rejectUnauthorized?: boolean

  /** @default 'TLSv1.2' */
  minVersion?: 'TLSv1.2' | 'TLSv1.3'

  /** @default 'TLSv1.3' */
  maxVersion?: 'TLSv1.2' | 'TLSv1.3'
}

/** PEM: the text, or a `Buffer` of it; not the name of a file. */
export type Pem = string | Uint8Array
