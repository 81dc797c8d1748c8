'use strict'

/** Options of clients that are no settings of a connection: how they retry, queue, encode, log and test. */
const IGNORED = new Set([
  // Of several.
  ...['commandOptions', 'commandTimeout', 'connectTimeout', 'clientInfoTag', 'disableClientInfo'],
  ...['functions', 'himportFieldsets', 'himportRegistry', 'keepAlive', 'modules'],
  ...['noDelay', 'protocol', 'scripts', 'socketTimeout'],

  // Of ioredis and iovalkey.
  ...['autoPipeliningIgnoredCommands', 'autoResendUnfulfilledCommands', 'autoResubscribe'],
  ...['blockingTimeout', 'blockingTimeoutGrace', 'commandQueue', 'connectionName'],
  ...['disconnectTimeout', 'dropBufferSupport', 'enableAutoPipelining', 'enableOfflineQueue'],
  ...['enableReadyCheck', 'enableTLSForSentinelMode', 'failoverDetector', 'lazyConnect'],
  ...['maxLoadingRetryTime', 'maxRetriesPerRequest', 'maxScriptsCachingTime', 'monitor'],
  ...['offlineQueue', 'preferredSlaves', 'readOnly', 'reconnectOnError', 'replyMapping'],
  ...['retryStrategy', 'role', 'sentinelCommandTimeout', 'sentinelMaxConnections'],
  ...['sentinelReconnectStrategy', 'sentinelRetryStrategy', 'showFriendlyErrorStack'],
  ...['familyFallback', 'stringNumbers', 'updateSentinels'],

  // Of BullMQ.
  ...['skipVersionCheck', 'skipWaitingForReady'],

  // Of redis 4 to 6.
  ...['RESP', 'clientSideCache', 'commandsQueueMaxLength', 'disableOfflineQueue'],
  ...['emitInvalidate', 'isolationPoolOptions', 'legacyMode', 'maintEndpointType'],
  ...['maintNotifications', 'maintRelaxedCommandTimeout', 'maintRelaxedSocketTimeout'],
  ...['masterPoolSize', 'maxCommandRediscovers', 'maxCommandRedirections', 'minimizeConnections'],
  ...['passthroughClientErrorEvents', 'pingInterval', 'readonly', 'replicaPoolSize'],
  ...['reserveClient', 'scanInterval', 'topologyRefreshOnReconnectionAttemptStrategy'],
  ...['cacheTypeMapping', 'metrics', 'unstableResp3', 'useReplicas'],

  // Of redis up to 3.
  ...['camel_case', 'command_queue_high_water', 'command_queue_low_water', 'connect_timeout'],
  ...['detect_buffers', 'disable_resubscribing', 'enable_offline_queue', 'max_attempts'],
  ...['no_ready_check', 'parser', 'rename_commands', 'retry_max_delay', 'retry_strategy'],
  ...['retry_unfulfilled_commands', 'return_buffers', 'socket_initial_delay', 'socket_keepalive'],
  ...['socket_nodelay', 'string_numbers'],
])

/** Those that change where or how a client connects, in a way that cannot be reproduced. */
const REFUSED = [
  ...['Connector', 'agent', 'dnsLookup', 'localAddress', 'localPort', 'lookup', 'proxy'],
  ...['stream', 'useSRVRecords'],
]

module.exports = { IGNORED, REFUSED }
