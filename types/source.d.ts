/**
 * Where locks are stored: one deployment, or a list of independent servers (Redlock). A list of one
 * server is treated as that server.
 *
 * With Redlock, a lock is held on a majority of the servers, so use an odd number. The servers must
 * not replicate each other. Waiters poll, and there are no fencing tokens.
 */
export type Source = SourceOfOne | readonly SourceOfOne[]

/**
 * A client, settings, or one of these URLs:
 *
 * - `redis://[[username]:password@]host[:port][/db]`, or `rediss://` for TLS
 * - `redis+sentinel://[[username]:password@]host[:port][,…][/db]?name=mymaster`
 * - `redis+cluster://[[username]:password@]host[:port][,…]`
 * - `unix:///path/to/redis.sock[?db=1&username=…&password=…]`
 * - `memory:` or `memory:name`, which locks between the threads of this process
 *
 * Percent-encode special characters in passwords. See docs/connections.md for more schemes.
 */
export type SourceOfOne = Client | Settings | ClientOptions | Url | string

/**
 * A client, connected or not: node-redis 0.8 to 6, `@redis/client`, `ioredis` 3 to 6 or `iovalkey`.
 * The manager reads the client's address, database, credentials, TLS options and key prefix, and
 * opens its own connections. Closing the client also closes the manager.
 *
 * Set the database and credentials in the client's options: a `select()` or `auth()` before
 * `distLock()` is not always detected.
 *
 * A release waits for the client's earlier commands, except with node-redis 4 to 6 and
 * `@redis/client`. With those, await your writes before you release a lock.
 *
 * Pools, `createSentinel` and `createMultiDbClient` clients, and Cluster clients of node-redis before
 * 5.1 are not supported. Pass a URL or settings instead.
 */
export type Client = NodeRedisClient | LegacyNodeRedisClient | IORedisClient | ClusterClient

/** A client of node-redis or `@redis/client`, versions 4 to 6. */
export interface NodeRedisClient {
  readonly isOpen: boolean
  sendCommand(...args: any[]): any
}

/** A client of node-redis, versions 0.8 to 3. */
export interface LegacyNodeRedisClient {
  send_command(...args: any[]): any
}

/** A client of `ioredis` or `iovalkey`. */
export interface IORedisClient {
  sendCommand(...args: any[]): any
  readonly status: string
  readonly options: object
}

/** A Cluster client of `ioredis`, `iovalkey`, or node-redis 5.1 and newer. */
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
 * The options object of your node-redis or `ioredis` client, or a `url` with other settings as in
 * BullMQ. Connection options apply; retry and offline queue options are ignored. `db` and
 * `keyPrefix` apply even where your client would ignore them, but a database in the URL takes
 * precedence.
 */
export type ClientOptions = (
  | Settings
  | (RedisOptions & { readonly url: string | Url })
  | (RedisOptions & { readonly socket: object })
  | { readonly rootNodes: readonly object[]; readonly defaults?: object }
) & { readonly [name in IgnoredOption]?: unknown }

/** Options of node-redis that accompany its `url` or `socket`. */
export interface RedisOptions extends CommonSettings {
  /** The database number, unless the URL has one. */
  database?: number

  /** Supplies the username and password for each connection. */
  credentialsProvider?: object
}

/** Common client options that dist-lock accepts and ignores. The list is not exhaustive. */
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

/** Connection settings. Give exactly one of `host`, `path`, `sentinels` and `cluster`. */
export type Settings = HostSettings | SocketSettings | SentinelSettings | ClusterSettings

export interface HostSettings extends CommonSettings {
  /** Host name or IP address. */
  host: string

  /**
   * TCP port.
   * @default 6379
   */
  port?: number

  /**
   * IP version: 4, 6, or 0 for either.
   * @default 0
   */
  family?: 0 | 4 | 6

  /**
   * `true` or {@link TlsSettings} to encrypt connections to Redis.
   * @default false
   */
  tls?: boolean | TlsSettings

  path?: undefined
  sentinels?: undefined
  cluster?: undefined
}

export interface ClusterSettings extends CommonSettings {
  /** Seed nodes, each `{ host, port }`, `'host:port'` or a URL. */
  cluster: readonly (ClusterNode | Url | string)[]

  /**
   * Maps each `'host:port'` that a Cluster or Sentinel announces to a reachable `{ host, port }`.
   * @default none
   */
  natMap?: { readonly [address: string]: { readonly host: string; readonly port: number } }

  /**
   * IP version: 4, 6, or 0 for either.
   * @default 0
   */
  family?: 0 | 4 | 6

  /**
   * `true` or {@link TlsSettings} to encrypt connections. `false` overrides `rediss:` node URLs, and sends their
   * password in plain text.
   * @default as in the node URLs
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
   * Host name or IP address.
   * @default 'localhost'
   */
  host?: string

  /** @default 6379 */
  port?: number
}

export interface SocketSettings extends CommonSettings {
  /** Path of a Unix socket. */
  path: string

  host?: undefined
  sentinels?: undefined
  cluster?: undefined
  tls?: false
}

export interface SentinelSettings extends CommonSettings {
  /** All sentinels, each `{ host, port }`. The port defaults to 26379. */
  sentinels: readonly SentinelAddress[]

  /** The name under which the sentinels monitor the primary. */
  name: string

  /**
   * ACL user on the sentinels.
   * @default none
   */
  sentinelUsername?: string

  /**
   * Password on the sentinels.
   * @default none
   */
  sentinelPassword?: string

  /**
   * Like `tls`, for connections to the sentinels.
   * @default false
   */
  sentinelTLS?: boolean | TlsSettings

  /**
   * `true` or {@link TlsSettings} to encrypt connections to Redis.
   * @default false
   */
  tls?: boolean | TlsSettings

  /**
   * Maps each `'host:port'` that a Cluster or Sentinel announces to a reachable `{ host, port }`.
   * @default none
   */
  natMap?: { readonly [address: string]: { readonly host: string; readonly port: number } }

  host?: undefined
  path?: undefined
  cluster?: undefined
}

export interface SentinelAddress {
  /** Host name or IP address. */
  host: string

  /** @default 26379 */
  port?: number

  /**
   * IP version: 4, 6, or 0 for either.
   * @default 0
   */
  family?: 0 | 4 | 6
}

export interface CommonSettings {
  /**
   * Database number.
   * @default 0
   */
  db?: number

  /**
   * ACL user.
   * @default none
   */
  username?: string

  /**
   * The password, or a function that supplies it for each new connection.
   * @default none
   */
  password?: string | ((this: void) => string | Promise<string>)

  /**
   * A function that supplies `{ username, password }` for each new connection.
   * @default none
   */
  credentials?: (this: void) => Credentials | Promise<Credentials>

  /**
   * Equivalent to a client's key prefix: it precedes every key but is not part of `lock.key`.
   * @default ''
   */
  keyPrefix?: string
}

export interface Credentials {
  username?: string
  /** If omitted, no `AUTH` is sent. For a user without a password, return any string. */
  password?: string
}

/**
 * A subset of the options of Node's `tls.connect`, with the same meanings. Other options that
 * affect trust or encryption, such as `crl`, `ciphers` and `secureContext`, are rejected.
 */
export interface TlsSettings {
  /**
   * The CAs to trust instead of the defaults.
   * @default Node's CAs, including `NODE_EXTRA_CA_CERTS`, and the system's
   */
  ca?: Pem | readonly Pem[]

  /**
   * Whether an intermediate certificate in `ca` counts as a trust anchor.
   * @default true, or false with `pfx`
   */
  allowPartialTrustChain?: boolean

  /**
   * The client certificate. Requires `key`.
   * @default none
   */
  cert?: Pem | readonly Pem[]

  /**
   * The private key of `cert`.
   * @default none
   */
  key?: Pem | readonly (Pem | { pem: Pem; passphrase?: string })[]

  /**
   * A PKCS #12 bundle, instead of `cert` and `key`.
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
   * The name that the server's certificate must match.
   * @default the host
   */
  servername?: string

  /**
   * Replaces the host name check on each connection. Return an error to reject the certificate.
   * @default Node's check
   */
  checkServerIdentity?: (host: string, certificate: any) => Error | undefined

  /**
   * `false` accepts any certificate, which allows man-in-the-middle attacks.
   * @default true, unless `NODE_TLS_REJECT_UNAUTHORIZED` is `0`
   */
  rejectUnauthorized?: boolean

  /** @default 'TLSv1.2' */
  minVersion?: 'TLSv1.2' | 'TLSv1.3'

  /** @default 'TLSv1.3' */
  maxVersion?: 'TLSv1.2' | 'TLSv1.3'
}

/** PEM content as a string or `Buffer`, not a file name. */
export type Pem = string | Uint8Array
