'use strict'

/** Milliseconds on the machine's monotonic clock, which all its processes share. */
const now = () => Number(process.hrtime.bigint() / 1000n) / 1000

module.exports = { now }
