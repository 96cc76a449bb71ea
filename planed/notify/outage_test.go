package notify

import (
	"context"
	"testing"
	"time"
)

// fixedElection is a replica that always or never leads.
type fixedElection int64

func (d fixedElection) TryLead(context.Context) int64                { return int64(d) }
func (fixedElection) LoadState(context.Context) ([]byte, error)      { return nil, nil }
func (fixedElection) SaveState(context.Context, int64, []byte) error { return nil }

func TestOutageOfDatabaseIsReported(t *testing.T) {
	const summary = "a replica of the plane cannot use its database, and rejects all machines and users"
	for election, after := range map[fixedElection]time.Duration{1: time.Minute, 0: 15 * time.Minute} {
		withPlane(t, func(p *plane) {
			p.stop()
			p.election = election
			p.start()
			setDown := func(isDown bool) { p.locked(func() { p.noDatabase = isDown }) }
			setDown(true) // a failover
			p.expect(45 * time.Second)
			setDown(false)
			p.expect(time.Hour)
			setDown(true)
			p.expect(after)
			p.expect(10*time.Second, summary)
			p.expect(time.Hour)
			setDown(false)
			p.expect(time.Hour, "resolved: "+summary)
		})
	}
}
