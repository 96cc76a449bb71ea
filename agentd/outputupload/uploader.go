package outputupload

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
)

// Sessions gives access to the sessions that have a checkpoint. Its methods are safe for concurrent use.
type Sessions interface {
	// Uploads returns the directories of these sessions by their IDs.
	Uploads() map[string]string
	// Finished reports whether the session's output is complete.
	Finished(id string) bool
}

// Storage writes to the slot of one order.
type Storage interface {
	Put(ctx context.Context, o depot.Object, data []byte) error
	ReplaceOutput(ctx context.Context, slot depot.Slot, data []byte) error
	Close()
}

// atOnce is how many objects are in memory at the same time.
const atOnce = 2

// Uploader runs the uploads of a machine. Call Init before any other method.
type Uploader struct {
	Sessions Sessions
	// Dial returns a connection with the machine's current proxy setting. It does not block. "stuck" means that the upload
	// has been failing for minutes.
	Dial func(grant *wire.DepotGrant, stuck bool) Storage
	// Paused reports whether the machine must send nothing now.
	Paused func() bool
	// Key returns the machine's signing key, or nil. The function can be nil too.
	Key func() *machinekey.Key
	// PlaneNow returns the time by the plane's clock, which says when a reservation has expired.
	PlaneNow func() time.Time
	Log      hclog.Logger

	changed chan struct{}
	sending chan struct{}
}

// Init prepares the uploader.
func (u *Uploader) Init() {
	u.changed = make(chan struct{}, 1)
	u.sending = make(chan struct{}, atOnce)
}

// Changed says that the session of an order has started or ended. It does not block.
func (u *Uploader) Changed() { notify(u.changed) }

func notify(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Run uploads until the context ends. It does nothing while there is no checkpoint.
func (u *Uploader) Run(ctx context.Context) {
	var working sync.WaitGroup
	defer working.Wait()

	jobs := map[string]*job{}
	for {
		// A job stays in the map as long as its checkpoint exists, so one that has given up does not start again.
		current := map[string]*job{}
		for id, dir := range u.Sessions.Uploads() {
			j := jobs[id]
			if j == nil {
				j = &job{Uploader: u, session: id, dir: dir, wake: make(chan struct{}, 1)}
				working.Go(func() { j.run(ctx) })
			}
			notify(j.wake)
			current[id] = j
		}

		jobs = current
		select {
		case <-ctx.Done():
			return
		case <-u.changed:
		}
	}
}
