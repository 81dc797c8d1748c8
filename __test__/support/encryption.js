'use strict'

const { certificates } = require('./certificates.js')

let isOn = false

/**
 * Enables TLS for the `url` of every later server and proxy. Child processes trust the test CA too.
 */
function encrypt() {
  isOn = true
  process.env.NODE_EXTRA_CA_CERTS = certificates().ca.certFile
}

/** Whether `encrypt()` has been called. */
const isEncrypted = () => isOn

module.exports = { encrypt, isEncrypted }
