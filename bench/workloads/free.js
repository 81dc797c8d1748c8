'use strict'

const { CONTENDERS, PROMISES, REQUEST } = require('../contenders/index.js')
const { COLUMNS, LEGEND, measureUncontended } = require('./uncontended.js')

/** The cost of a lock that nobody else wants. */
module.exports = {
  name: 'free',
  title: 'Free locks',
  legend: LEGEND,
  contenders: [...CONTENDERS.filter((file) => file !== PROMISES), REQUEST],
  sizes: [1, 100, 1000, 10_000],
  sizeTitle: (size) => `${size.toLocaleString('en')} in flight`,
  full: { rounds: 5, seconds: 0.4 },
  quick: { rounds: 2, seconds: 0.2 },
  measureRound: measureUncontended,
  columns: COLUMNS,
}
