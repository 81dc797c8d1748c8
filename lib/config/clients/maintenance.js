// @ts-check
'use strict'

// Smart client handoffs. Before maintenance, Redis Cloud sends `MOVING`, and the client replaces the
// database's name in its options with the address of one node. The next handoff retires that address.
// A held lock or a waiter cannot change its address, so locks keep using the name.

const { isIP } = require('node:net')
const { unbracketed } = require('./url.js')

/** @typedef {{ host?: string, port?: number }} Address */

/**
 * The address to use after a handoff: the previous one if an IP address has replaced a host name.
 * Otherwise the previous address may be that of a retired node, which with TLS also has a name.
 *
 * @param {Address} previous
 * @param {Address} target
 * @returns {Address}
 */
function addressAfterHandoff(previous, target) {
  return previous.host && !hasIp(previous) && hasIp(target) ? previous : target
}

/** @param {Address} address */
function hasIp({ host }) {
  return isIP(unbracketed(host)) !== 0
}

module.exports = { addressAfterHandoff }
