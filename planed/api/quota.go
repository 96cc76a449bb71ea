package api

import (
	"sync"
	"time"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/store"
)

// changeRateLimiter limits how many changes people can make. Most changes add an entry to the audit log. Without a limit,
// somebody with a stolen session could fill the disk.
//
// Each change takes credit from three rate-limit buckets: one for the session or token, one for the key that
// opened the session, and one for the person. Tokens have no key, so all of a person's tokens share the
// second bucket. A login is charged to the key and the person. If any bucket is empty, the request is
// refused.
//
//   - The person's bucket is the overall limit: new sessions, keys and tokens add no credit.
//   - The other buckets are smaller, so one stolen session, key or token cannot use up the credit that the
//     person needs to lock the thief out. A thief who has a key that can authorize changes (see package rightschange)
//     can do more harm: add keys until the person's credit runs out, or remove the person's other keys. Another
//     owner must then lock the person.
//
// Every bucket regains one credit per second. Its capacity grows with the number of machines, because
// commands such as fleet label can change all machines at once.
//
// Admitting a machine thus adds more credit than it costs, so these buckets cannot limit admissions. Each
// admission is therefore also charged to a second set of buckets with a fixed capacity.
type changeRateLimiter struct {
	now                func() time.Time
	mu                 sync.Mutex
	refilledAtByBucket map[string]time.Time // when each bucket will be full again, by name
	// peakMachines is the peak fleet size. It is reset when all buckets are full. Bucket capacity is based on the
	// peak so that it does not shrink during a bulk deletion.
	peakMachines int
}

const (
	minQuota        = 10_000
	quotaPerMachine = 4
)

// quotaBucket describes one rate-limit bucket.
type quotaBucket struct {
	name           string
	capacityFactor int  // capacity, as a multiple of the capacity of a session's bucket
	fixedCapacity  bool // the capacity does not depend on the number of machines
}

// changeQuotaBuckets returns the rate-limit buckets for a change made with a session or token, smallest first.
func changeQuotaBuckets(with secret.Digest, p store.Principal) []quotaBucket {
	all := loginQuotaBuckets(p.LoginKeyFingerprint, p.Person)
	if p.LoginKeyFingerprint == "" {
		all[0].name = "tokens of " + p.Person
	}
	return append([]quotaBucket{{name: string(with[:]), capacityFactor: 1}}, all...)
}

// admissionQuotaBuckets returns the rate-limit buckets for a request that can admit a machine.
func admissionQuotaBuckets(with secret.Digest, p store.Principal) []quotaBucket {
	all := changeQuotaBuckets(with, p)
	for _, a := range all {
		all = append(all, quotaBucket{"admissions of " + a.name, a.capacityFactor, true})
	}
	return all
}

// loginQuotaBuckets returns the rate-limit buckets for a login.
func loginQuotaBuckets(key, person string) []quotaBucket {
	return []quotaBucket{{name: "key " + key, capacityFactor: 10}, {name: "person " + person, capacityFactor: 20}}
}

// quotaCostOfBody returns how many credits a request costs. A long body costs more, because the labels and names in it
// end up in the audit log.
func quotaCostOfBody(body []byte) int { return 1 + len(body)>>10 }

// charge deducts one credit per change from each bucket. If any bucket has too little credit, charge deducts
// nothing and returns how long the caller must wait. "machines" is the current size of the fleet.
func (l *changeRateLimiter) charge(changes, machines int, from []quotaBucket) (wait time.Duration) {
	now := l.now()
	l.mu.Lock()
	defer l.mu.Unlock()

	l.peakMachines = max(l.peakMachines, machines)
	after := make([]time.Time, len(from))
	for i, a := range from {
		most := minQuota
		if !a.fixedCapacity {
			most = max(most, quotaPerMachine*l.peakMachines)
		}

		last := now.Add(time.Duration(a.capacityFactor*most) * time.Second)
		full := l.refilledAtByBucket[a.name]
		switch {
		case full.Before(now):
			full = now
		case full.After(last): // the clock was set back
			full = last
		}

		after[i] = full.Add(time.Duration(changes) * time.Second)
		wait = max(wait, after[i].Sub(last))
	}

	if wait > 0 {
		return wait
	}
	if l.refilledAtByBucket == nil {
		l.refilledAtByBucket = map[string]time.Time{}
	}

	for i, a := range from {
		l.refilledAtByBucket[a.name] = after[i]
	}

	return 0
}

// dropFullBuckets forgets the buckets that are full.
func (l *changeRateLimiter) dropFullBuckets() {
	now := l.now()
	l.mu.Lock()
	defer l.mu.Unlock()
	for name, full := range l.refilledAtByBucket {
		if !full.After(now) {
			delete(l.refilledAtByBucket, name)
		}
	}
	if len(l.refilledAtByBucket) == 0 {
		l.peakMachines = 0
	}
}
