'use strict'

const { CONTENDERS, PROMISES, REQUEST } = require('../contenders/index.js')
const { COLUMNS, LEGEND, measureUncontended } = require('./uncontended.js')

const RATE = {
  figure: 'rate',
  format: (number) => Math.round(number).toLocaleString('en'),
  isBetter: 'more',
  hasRatio: true,
}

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
  pictures: [
    {
      file: 'free-locks',
      title: 'Free locks per second',
      subtitle:
        'Acquire and release, many at a time; × next to dist-lock 2; lines: the middle half of the rounds',
      panels: [
        { title: '100 in flight', size: 100, ...RATE },
        { title: '1000 in flight', size: 1000, ...RATE },
      ],
    },
  ],
  measureRound: measureUncontended,
  columns: COLUMNS,
}
