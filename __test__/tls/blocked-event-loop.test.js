'use strict'

// The tests for a blocked event loop again, over TLS.

require('../support/encryption.js').encrypt()
require('../runtime/blocked-event-loop.test.js')
