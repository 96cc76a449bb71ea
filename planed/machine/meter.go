package machine

import "time"

// Meter rate-limits a machine's expensive requests, such as those that write to the store or issue a
// certificate. Without it, a single machine could fill the disk by rotating its credential in a loop.
//
// Every such request has a price. A machine pays from its credit, which is restored evenly over time (the
// generic cell rate algorithm). The unit is Policy.MinGap/4, so the limit scales with the faster check-ins in test
// labs. With the normal MinGap of 10 seconds:
//
//   - A machine whose readiness changes before every check-in spends credit half as fast as it regains it.
//   - A rotation costs 30 seconds' worth of credit: the machine stages a secret and then uses it in a check-in.
//     Both write to the audit log.
//   - The full credit is worth two minutes. That covers an install (check-in, rotate, fetch material, check-in
//     again), with room for more restarts and rotations right afterwards.
//
// The zero Meter has its full credit.
type Meter struct {
	full int64 // when the machine will have its full credit again, in microseconds since 1970
}

// Price is the cost of a request, in units of Policy.MinGap/4.
type Price int64

const (
	PriceRead       Price = 1 // for a request that fetches material, or repeats a rotation whose answer was lost
	PriceWrite      Price = 2 // for a request that changes the machine's row, or gets a certificate
	PriceCredential Price = 5 // for a request that stages a secret or key, and again for the first use of that secret or key
	PriceUpload     Price = 8 // for a log upload, which has a separate Meter so that it cannot starve check-ins
	credit          Price = 48
)

// Take charges the machine for a request. If the credit is too low, Take changes nothing and
// returns how long the machine must wait. gap is the minimum time between two check-ins. If it is
// 0, there is no limit.
func (m *Meter) Take(p Price, gap time.Duration, now time.Time) (wait time.Duration) {
	if gap <= 0 {
		return 0
	}

	at, unit := now.UnixMicro(), max(1, gap.Microseconds()/4)
	last := at + int64(credit)*unit
	if m.full > last { // the clock was set back; do not penalize the machine for that
		m.full = at
	}

	full := max(m.full, at) + int64(p)*unit
	if full > last {
		return time.Duration(full-last) * time.Microsecond
	}

	m.full = full
	return 0
}

// Return refunds what Take charged for a request.
func (m *Meter) Return(p Price, gap time.Duration) {
	m.full -= int64(p) * max(1, gap.Microseconds()/4)
}
