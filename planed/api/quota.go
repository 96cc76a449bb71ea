package api

import (
	"sync"
	"time"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/store"
)

// quota limits how many changes people can make. Most changes add an entry to the audit log. Without a limit,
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
type quota struct {
	now  func() time.Time
	mu   sync.Mutex
	full map[string]time.Time // when each bucket will be full again, by name
	// machines is the peak fleet size. It is reset when all buckets are full. Bucket capacity is based on the
	// peak so that it does not shrink during a bulk deletion.
	machines int
}

const (
	quotaLeast      = 10_000
	quotaPerMachine = 4
)

// account describes one rate-limit bucket.
type account struct {
	name  string
	times int  // capacity, as a multiple of the capacity of a session's bucket
	fixed bool // the capacity does not depend on the number of machines
}

// accounts returns the rate-limit buckets for a change made with a session or token, smallest first.
func accounts(with secret.Digest, p store.Principal) []account {
	all := loginAccounts(p.Key, p.Person)
	if p.Key == "" {
		all[0].name = "tokens of " + p.Person
	}
	return append([]account{{name: string(with[:]), times: 1}}, all...)
}

// admissionAccounts returns the rate-limit buckets for a request that can admit a machine.
func admissionAccounts(with secret.Digest, p store.Principal) []account {
	all := accounts(with, p)
	for _, a := range all {
		all = append(all, account{"admissions of " + a.name, a.times, true})
	}
	return all
}

// loginAccounts returns the rate-limit buckets for a login.
func loginAccounts(key, person string) []account {
	return []account{{name: "key " + key, times: 10}, {name: "person " + person, times: 20}}
}

// requestCost returns how many credits a request costs. A long body costs more, because the labels and names in it
// end up in the audit log.
func requestCost(body []byte) int { return 1 + len(body)>>10 }

// take deducts one credit per change from each bucket. If any bucket has too little credit, take deducts
// nothing and returns how long the caller must wait. "machines" is the current size of the fleet.
func (q *quota) take(changes, machines int, from []account) (wait time.Duration) {
	now := q.now()
	q.mu.Lock()
	defer q.mu.Unlock()

	q.machines = max(q.machines, machines)
	after := make([]time.Time, len(from))
	for i, a := range from {
		most := quotaLeast
		if !a.fixed {
			most = max(most, quotaPerMachine*q.machines)
		}

		last := now.Add(time.Duration(a.times*most) * time.Second)
		full := q.full[a.name]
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
	if q.full == nil {
		q.full = map[string]time.Time{}
	}

	for i, a := range from {
		q.full[a.name] = after[i]
	}

	return 0
}

// sweep forgets the buckets that are full.
func (q *quota) sweep() {
	now := q.now()
	q.mu.Lock()
	defer q.mu.Unlock()
	for name, full := range q.full {
		if !full.After(now) {
			delete(q.full, name)
		}
	}
	if len(q.full) == 0 {
		q.machines = 0
	}
}
