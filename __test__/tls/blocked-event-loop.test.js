'use strict'

// Runs the blocked event loop tests over TLS.

require('../support/encryption.js').encrypt()
require('../runtime/blocked-event-loop.test.js')
