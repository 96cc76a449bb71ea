package notify

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

var histories = flag.Int("histories", 40, "the number of random histories")

// claims says what each event tells the receiver about its machines.
var claims = map[string]cause{
	wire.NotifyAbsent:        {kind: absent, problemBegan: true},
	wire.NotifyManyAbsent:    {kind: absent, problemBegan: true},
	wire.NotifyReturned:      {kind: absent},
	wire.NotifyManyReturned:  {kind: absent},
	wire.NotifyBlocked:       {kind: blocked, problemBegan: true},
	wire.NotifyManyBlocked:   {kind: blocked, problemBegan: true},
	wire.NotifyUnblocked:     {kind: blocked},
	wire.NotifyManyUnblocked: {kind: blocked},
	wire.NotifyWarning:       {kind: unhealthy, problemBegan: true},
	wire.NotifyManyWarnings:  {kind: unhealthy, problemBegan: true},
	wire.NotifyRecovered:     {kind: unhealthy},
	wire.NotifyManyRecovered: {kind: unhealthy},
}

func TestLastMessageAboutEachMachineIsTrue(t *testing.T) {
	for seed := range uint64(*histories) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withPlane(t, func(p *plane) {
				random := rand.New(rand.NewPCG(seed, 0))
				if seed%4 != 0 {
					p.restartGrouped()
				}

				machines := p.kiosks(minWaveSize + 1)
				for range 3 {
					for range 15 {
						p.randomStep(random, machines)
						time.Sleep(time.Duration(random.IntN(300)) * time.Second)
						synctest.Wait() // a round can be due at the same instant
					}
					p.setOffline(false)
					p.reject()
					synctest.Sleep(15 * time.Minute)
					p.locked(p.checkBeliefs)
				}
			})
		})
	}
}

func (p *plane) randomStep(random *rand.Rand, machines []string) {
	state := []problem{0, 0, absent, blocked, unhealthy, blocked | unhealthy}[random.IntN(6)]
	switch random.IntN(8) {
	case 0, 1:
		p.spread(state, 0, machines[random.IntN(3):])
	case 2, 3:
		p.set(machines[random.IntN(len(machines))], state)
	case 4, 5:
		p.locked(func() { p.offline = !p.offline })
	case 6:
		events := slices.Sorted(maps.Keys(claims))
		p.reject(events[random.IntN(len(events))])
	case 7:
		p.stop()
		p.start()
	}
}

// checkBeliefs replays the accepted messages, and compares what they say with the machines. A problem may be repeated
// only after the recovery in between was rejected overtakeAfterFailures times.
func (p *plane) checkBeliefs() {
	believed := map[string]problem{}
	rejected := map[condition]int{}
	for _, doc := range p.tried {
		isAccepted := slices.Contains(p.accepted, doc)
		machines := []wire.MachineSortKey{{ID: doc.Machine.ID}}
		if doc.Group != nil {
			machines = doc.Group.FirstMachines
		}

		claim := claims[doc.Event]
		for _, m := range machines {
			c := condition{m.ID, claim.kind}
			if !isAccepted {
				if !claim.problemBegan {
					rejected[c]++
				}
				continue
			}

			had := believed[m.ID]&claim.kind != 0
			isRelapse := had && claim.problemBegan && rejected[c] >= overtakeAfterFailures
			delete(rejected, c)
			if isRelapse {
				continue
			}
			if had == claim.problemBegan {
				p.t.Fatalf("%q is repeated or out of order for %s, in %q", doc.Summary, m.ID, p.sent)
			}
			believed[m.ID] ^= claim.kind
		}
	}

	for id, actual := range p.problems {
		if actual == absent { // nothing else is known about an absent machine
			believed[id] &= absent
		}
		if believed[id] != actual {
			p.t.Fatalf("%s has the trouble %b, but the messages say %b: %q", id, actual, believed[id], p.sent)
		}
	}
}
