// @ts-check
'use strict'

/** The bounds of the backoff, in milliseconds. */
const [MIN_BACKOFF, MAX_BACKOFF] = [100, 5000]

/** The exponential backoff between two campaigns of `lead`. */
class CampaignBackoff {
  #limit = MIN_BACKOFF

  /**
   * The delay before the next campaign, in milliseconds: between half and all of the current limit.
   *
   * @param {number} successfulFor   how long the last campaign and its term took; 0 if it failed. A
   *   long one resets the backoff.
   */
  next(successfulFor) {
    const limit = successfulFor > MAX_BACKOFF ? MIN_BACKOFF : this.#limit
    this.#limit = Math.min(2 * limit, MAX_BACKOFF)
    return (limit * (1 + Math.random())) / 2
  }
}

module.exports = { CampaignBackoff }
