// Generated from src/node/ by `npm run types:addon`.

/** The TCP address of a server. */
export interface Address {
  /** The host name or IP address. */
  host: string
  /** The TCP port. */
  port: number
  /** The IP version: 4 or 6. */
  family?: number
}

/**
 * Why a client certificate and its key, both in PEM, cannot be used; nothing if they can. The
 * message names the option that the unusable one came from.
 */
function clientIdentityError(
  cert: string,
  key: string,
  certOption: string,
  keyOption: string,
): string | null

/** The settings of a Cluster. */
export interface ClusterSettings {
  /** The addresses of the seed nodes. */
  addresses: Array<Address>
  /** Maps each announced `host:port` to a reachable address. */
  natMap?: Record<string, Address>
}

/** How to connect; absent fields are not set. */
export interface ConnectionSettings {
  /** The nodes of a quorum (Redlock). If set, all other fields except `node_timeout` are ignored. */
  nodes?: Array<ConnectionSettings>
  /** How long to wait for one node while the others have no majority, in milliseconds. */
  nodeTimeout?: number
  /** The name of an in-memory backend, instead of a server. */
  memory?: string
  /** Name or address of the server. */
  host?: string
  /** The TCP port. */
  port?: number
  /** The IP version: 4 or 6. */
  family?: number
  /** The seed nodes of a Cluster, instead of host and port. */
  cluster?: ClusterSettings
  /** The path of a unix socket, in place of host and port. */
  path?: string
  /** The number of the database. */
  db?: number
  /** The ACL user. */
  username?: string
  /** The password. */
  password?: string
  /** The number of a provider that is called for the client's password if `password` is refused. */
  passwordProvider?: number
  /** The number of a provider that is called for credentials before each connection. */
  provider?: number
  /** The TLS options. */
  tls?: TlsOptions
  /** The Sentinels and the name of their primary, instead of host and port. */
  sentinels?: SentinelSettings
  /** The timeout of a connection attempt, in milliseconds. */
  connectTimeout: number
  /** The timeout of a command, in milliseconds. */
  commandTimeout: number
  /** The failover grace period, during which no lock is granted, in milliseconds. */
  failoverSettleTime: number
  /** The number of replicas that must acknowledge a grant. */
  minReplicas: number
  /** The timeout of that acknowledgement, in milliseconds. */
  replicaTimeout: number
}

/** The Cluster hash slot of a key. */
function keySlot(key: string): number

/** The leases of a multi-lock; see [`Ranking`]. */
export declare class LeaseRanking {
  /** The indexes of the locks that determine the state and the remaining validity of all. */
  weakest(): Array<number>
}

/** The native side of one Node-API env: its lockers and its calls. */
export declare class NativeEngine {
  /**
   * `wake` is called when there are completions to `drain`. JavaScript writes the fields of
   * calls into `submitted`; Rust writes the fields of completions into `completed`.
   */
  constructor(wake: () => void, submitted: Float64Array, completed: Float64Array)
  /**
   * Returns a function that starts calls. It takes their count and their joined strings, and
   * reads their fields from `submitted`, where `lib/binding/submission-queue.js` has written
   * them.
   */
  submitter(): (arg0: number, arg1: string) => void
  /** The numbers that both sides of the binding use. */
  static protocol(): Protocol
  /** Enables the debug log, whose lines arrive as completions. */
  enableDebug(): void
  /**
   * Stores a list of CA certificates in PEM format, and returns a number by which settings can
   * refer to it. So the list is passed to Rust once, not for every connection.
   */
  static registerDefaultCa(pems: string): number
  /**
   * Opens a locker for the backend in `settings`, and returns its number. Equal settings share
   * one connection.
   */
  open(settings: ConnectionSettings): number
  /** Closes a locker. Its connection closes unless it is shared. Its leases can still be queried. */
  close(locker: number): void
  /** Closes a locker and drops its leases. */
  dropLocker(locker: number): void
  /** Shuts this environment down. Blocks for at most 100 ms. */
  end(): void
  /** Cancels a pending call. It still completes; an acquire does so without a lock. */
  cancel(call: number): void
  /** Writes a batch of up to `limit` completions into `completed`, and returns their strings. */
  drain(limit: number): string
  /**
   * Replies to a provider request. `error` explains why there are no credentials, or why the
   * server's certificate was rejected.
   */
  reply(
    request: number,
    username?: string | undefined | null,
    password?: string | undefined | null,
    error?: string | undefined | null,
  ): void
  /** The remaining validity of a lease, in milliseconds; 0 if there is no such lease. */
  remaining(locker: number, id: string): number
  /** Whether the lease table has a record of this lock. Does not make an expiry final. */
  hasRecord(locker: number, id: string): boolean
  /**
   * The state of a lock object, as an index into [`Protocol::states`]. A lock without a record is
   * lost or released, never unknown. Also subscribes to revocations, which saves each read of a
   * signal a second native call.
   */
  objectState(locker: number, id: string): number
  /** Whether the loss of a lock has been observed. Does not make an expiry final. */
  isLossFinal(locker: number, id: string): boolean
  /** How a lost lock ended, as an index into [`Protocol::ends`]. */
  loss(locker: number, id: string): number
  /** The TTL that was last set, in milliseconds; −1 if the lease has ended or is unknown. */
  ttl(locker: number, id: string): number
  /** Ranks the leases with these `ids`, each of which is in the locker at the same index. */
  rank(lockers: Array<number>, ids: Array<string>): LeaseRanking
  /** Subscribes to revocations, because a holder is relying on the state of its lock. */
  subscribeToRevocations(locker: number): void
  /** Returns a number, and posts one completion with it when the lease ends. */
  watch(locker: number, id: string): number
  /** Stops renewing a lock. */
  stopRenewal(locker: number, id: string): void
  /**
   * Reports that the lock object was dropped: renewal stops, and the record is removed after the
   * lease ends.
   */
  forget(locker: number, id: string): void
  /** The client id of a manager, which is the prefix of its lock ids. */
  client(locker: number, manager: number): string
  /** The locks that a manager holds, as alternating keys and ids. */
  held(locker: number, manager: number): Array<string>
  /** Applies [`Leases::close_manager`] to each of `lockers`. */
  closeManager(lockers: Array<number>, manager: number): void
  /**
   * The numbers of held and lost locks of a manager in these lockers. A lease table that several
   * lockers share is counted once.
   */
  stats(lockers: Array<number>, manager: number): Array<number>
  /**
   * Returns the number of lost locks of a manager in this locker, and excludes them from later
   * counts.
   */
  takeLost(locker: number, manager: number): number
}

/** The definitions of this module, for JavaScript. */
export interface Protocol {
  /** The index of each slot of a submitted call. */
  slots: Slots
  /** [`BATCH_HEADER_FIELDS`]. */
  batchHeaderFields: number
  /** [`COMPLETION_FIELDS`]. */
  completionFields: number
  /** The [`operation`] numbers, by name. */
  operations: Record<string, number>
  /** The [`outcome`] numbers, by name. */
  outcomes: Record<string, number>
  /** The names of the lease states, by number. */
  states: Array<string>
  /** The names of the ways in which a lease ends, by number. */
  ends: Array<string>
}

/** The Sentinels to query for the address of a primary. */
export interface SentinelSettings {
  /** The addresses of the Sentinels. */
  addresses: Array<Address>
  /** The name of the primary. */
  name: string
  /** The ACL user on the Sentinels. */
  username?: string
  /** The password on the Sentinels. */
  password?: string
  /** The number of a provider that is called for the client's password if `password` is refused. */
  passwordProvider?: number
  /** The TLS options for the Sentinels. */
  tls?: TlsOptions
  /** Maps each announced `host:port` to a reachable address. */
  natMap?: Record<string, Address>
}

/**
 * The numbers of one submitted call, which `lib/binding/submission-queue.js` writes. A call
 * leaves the slots that it does not use unchanged. Durations are in milliseconds, and a limit
 * may be infinite.
 */
export interface Slots {
  /** The number that JavaScript gave the call. */
  call: number
  /** An [`operation`] number. */
  operation: number
  /** The number of the locker that executes the call. */
  locker: number
  /** The length of the key, in UTF-16 units. */
  keyLength: number
  /** The length of the second string: the owner or the lock id. */
  otherLength: number
  /** The TTL of an acquire or an extension. The remaining slots belong to an acquire. */
  ttl: number
  /** The number of the calling manager. */
  manager: number
  /** The number of permits; 0 for shared, −1 for exclusive, −2 for exclusive with `steal`. */
  lockMode: number
  /** The length of a third string, the id to adopt; 0 if there is no such string. */
  adoptLength: number
  /** 1 for a scoped lock, whose id only its own thread ever has; otherwise 0. */
  isScoped: number
  /** 1 if the lock is renewed; otherwise 0. */
  autoExtend: number
  /** 1 if another number of permits makes the lock busy; otherwise 0. */
  mixedPermits: number
  retryDelay: number
  maxRetries: number
  timeout: number
  minHold: number
  maxHold: number
  maxStall: number
}

/** The supported options of Node's `tls.connect`. */
export interface TlsOptions {
  /** CA certificates, in PEM format. */
  ca?: Array<string>
  /** The number of Node's default CA list, from `rememberAuthorities`. */
  defaultCa?: number
  /** Whether the platform's CA certificates are also trusted. */
  platformCa?: boolean
  /** Whether any certificate in `ca` can be a trust anchor, not only a root. */
  partialChain?: boolean
  /** The client certificate, in PEM format. */
  cert?: string
  /** The private key of the client certificate, in PEM format. */
  key?: string
  /** The name for which the server's certificate must be valid. */
  servername?: string
  /** The number of a provider that verifies the server's identity (`checkServerIdentity`). */
  verifyIdentity?: number
  /** `false` accepts any server certificate. */
  rejectUnauthorized?: boolean
  /** `TLSv1.2` or `TLSv1.3`. */
  minVersion?: string
  /** `TLSv1.2` or `TLSv1.3`. */
  maxVersion?: string
}

/** The JavaScript loader rejects an addon whose version differs from the package's. */
export const VERSION: string
