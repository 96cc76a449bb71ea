package machine

import "time"

// RateLimiter rate-limits a machine's expensive requests, such as those that write to the store or issue a
// certificate. Without it, a single machine could fill the disk by rotating its credential in a loop.
//
// Every such request has a cost. It is charged to the machine's credit, which is restored evenly over time (the
// generic cell rate algorithm). The unit is Policy.MinInterval/4, so the limit scales with the faster check-ins in test
// labs. With the normal MinInterval of 10 seconds:
//
//   - A machine whose readiness changes before every check-in spends credit half as fast as it regains it.
//   - A rotation costs 30 seconds' worth of credit: the machine stages a secret and then uses it in a check-in.
//     Both write to the audit log.
//   - The full credit is worth two minutes. That covers an install (check-in, rotate, fetch material, check-in
//     again), with room for more restarts and rotations right afterwards.
//
// The zero RateLimiter has its full credit.
type RateLimiter struct {
	fullCreditAtMicros int64 // when the machine will have its full credit again, in microseconds since 1970
}

// Cost is the cost of a request, in units of Policy.MinInterval/4.
type Cost int64

const (
	CostRead       Cost = 1 // for a request that fetches material, or repeats a rotation whose answer was lost
	CostWrite      Cost = 2 // for a request that changes the machine's row, or gets a certificate
	CostCredential Cost = 5 // for a request that stages a secret or key, and again for the first use of that secret or key
	CostUpload     Cost = 8 // for a log upload, which has a separate RateLimiter so that it cannot starve check-ins
	maxCredit      Cost = 48
)

// Charge charges the machine for a request. If the credit is too low, Charge changes nothing and
// returns how long the machine must wait. minInterval is the minimum time between two check-ins. If it is
// 0, there is no limit.
func (l *RateLimiter) Charge(cost Cost, minInterval time.Duration, now time.Time) (wait time.Duration) {
	if minInterval <= 0 {
		return 0
	}

	at, unit := now.UnixMicro(), max(1, minInterval.Microseconds()/4)
	last := at + int64(maxCredit)*unit
	if l.fullCreditAtMicros > last { // the clock was set back; do not penalize the machine for that
		l.fullCreditAtMicros = at
	}

	full := max(l.fullCreditAtMicros, at) + int64(cost)*unit
	if full > last {
		return time.Duration(full-last) * time.Microsecond
	}

	l.fullCreditAtMicros = full
	return 0
}

// Refund refunds what Charge charged for a request.
func (l *RateLimiter) Refund(cost Cost, minInterval time.Duration) {
	l.fullCreditAtMicros -= int64(cost) * max(1, minInterval.Microseconds()/4)
}
