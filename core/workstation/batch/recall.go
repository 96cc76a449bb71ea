package batch

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamdir"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/operator"
)

const (
	// recallWithin is how long a command waits for the memos of some orders.
	recallWithin = 30 * time.Second
	// recallAtOnce is the number of requests to the depot at the same time.
	recallAtOnce = 16
)

// Memory reads what a team remembers of its batches. It reads each batch once. It is not safe for concurrent use. A nil
// Memory knows nothing.
type Memory struct {
	call  *command.Call
	team  *teamdir.View
	depot *operator.Depot
	memos map[string][]*memo // by memoDir, the oldest first

	locked bool // a memo is sealed for a key that this computer lacks
	failed bool // Recall has reported an error
}

// OpenMemory returns the memory of the plane's team, or nil unless it has a chain and a depot. The caller must close it.
func OpenMemory(c *command.Call, p *operator.Plane) *Memory {
	if !p.Team().Chained() {
		return nil
	}
	return memoryIn(c, p, operator.ChosenDepot(c))
}

func memoryIn(c *command.Call, p *operator.Plane, d *operator.Depot) *Memory {
	if !p.Team().Chained() || d == nil {
		return nil
	}
	return &Memory{call: c, team: p.Team(), depot: d, memos: map[string][]*memo{}}
}

// Close closes the connections to the depot.
func (m *Memory) Close() {
	if m != nil {
		m.depot.Close()
	}
}

func (m *Memory) shelf() depot.Shelf { return m.depot.Shelf(string(m.team.Chain.Identity)) }

// load reads the memos of the batches with these IDs.
func (m *Memory) load(ctx context.Context, batches ...string) error {
	var dirs []string
	for _, batch := range batches {
		dirs = append(dirs, memoDir(m.team, batch))
	}
	return m.loadDirs(ctx, dirs)
}

func (m *Memory) loadDirs(ctx context.Context, dirs []string) error {
	dirs = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(dirs))), func(dir string) bool {
		_, read := m.memos[dir]
		return read
	})
	ctx, cancel := context.WithTimeout(ctx, recallWithin)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(recallAtOnce)
	memos := make([][]*memo, len(dirs))
	refused := make([][]error, len(dirs))
	for i, dir := range dirs {
		group.Go(func() (err error) {
			memos[i], refused[i], err = m.read(ctx, dir)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return operator.DepotFault(err)
	}
	for i, dir := range dirs {
		m.memos[dir] = memos[i]
		for _, err := range refused[i] {
			m.noteRefused(err)
		}
	}
	return nil
}

// read returns the valid memos in a directory, the oldest first, and why it has refused the others.
func (m *Memory) read(ctx context.Context, dir string) (memos []*memo, refused []error, err error) {
	items, err := m.shelf().List(ctx, dir)
	if err != nil {
		return nil, nil, err
	}
	slices.SortStableFunc(items, func(a, b depot.ShelfItem) int { return a.At.Compare(b.At) })
	for _, item := range items {
		file, err := m.shelf().Get(ctx, item.Name)
		if errors.Is(err, depot.ErrMissing) {
			continue
		}
		if err != nil {
			return nil, nil, err
		}
		if memo, err := m.open(file); err != nil {
			refused = append(refused, err)
		} else {
			memos = append(memos, memo)
		}
	}
	return memos, refused, nil
}

func (m *Memory) open(file []byte) (*memo, error) {
	opened, err := m.depot.Key.Open(file)
	if err != nil {
		return nil, err
	}
	return parseMemo(m.team, opened)
}

func (m *Memory) noteRefused(err error) {
	switch {
	case !errors.Is(err, depot.ErrNotReader) || m.depot.KeyAdvice == "":
		m.call.Notef("fleet: ignoring a record in the depot: %s", err)
	case !m.locked:
		m.locked = true
		m.call.Notef("fleet: cannot read the team's records: %s", m.depot.KeyAdvice)
	}
}

// of returns the memo that speaks for an order, or nil. The caller has loaded its batch.
func (m *Memory) of(o wire.OrderRecord) *memo {
	if m == nil {
		return nil
	}
	memos := m.memos[memoDir(m.team, o.Batch)]
	if i := slices.IndexFunc(memos, func(candidate *memo) bool { return candidate.describes(o) }); i >= 0 {
		return memos[i]
	}
	return nil
}

// ofAll returns the memos that speak for the orders, the oldest first.
func (m *Memory) ofAll(orders []wire.OrderRecord) (memos []*memo) {
	for _, o := range orders {
		if found := m.of(o); found != nil && !slices.Contains(memos, found) {
			memos = append(memos, found)
		}
	}
	slices.SortStableFunc(memos, func(a, b *memo) int { return a.At.Compare(b.At) })
	return memos
}

// Recall sets Signer, and Argv if it is missing, in the orders that the team remembers. A failure is only a note, and
// ends the requests to the depot.
func (m *Memory) Recall(ctx context.Context, orders []wire.OrderRecord) {
	if m == nil || m.failed {
		return
	}
	var batches []string
	for _, o := range orders {
		if o.Batch != "" && !o.Meeting {
			batches = append(batches, o.Batch)
		}
	}
	if err := m.load(ctx, batches...); err != nil {
		m.failed = true
		noteFault(m.call, "cannot read the team's records", err)
	}
	for i, o := range orders {
		if found := m.of(o); found != nil {
			orders[i].Signer, _ = m.signer(found)
			if len(o.Argv) == 0 {
				orders[i].Argv = found.Work.Argv
			}
		}
	}
}

// signer returns the name of the member who has signed a memo.
func (m *Memory) signer(of *memo) (name string, removed bool) {
	if holder, _ := m.team.Holder(of.key); holder != nil {
		return holder.Name, false
	}
	for _, former := range m.team.List.Former {
		if former.Fingerprint == of.key {
			name = former.Name
		}
	}
	return name, true
}

// Records returns the records of orders that Recall has seen.
func (m *Memory) Records(orders []wire.OrderRecord) (records []wire.BatchRecord) {
	for _, found := range m.ofAll(orders) {
		r := wire.BatchRecord{Order: found.Order, Key: found.key, SignedAt: wire.Time{Time: found.At}, Argv: found.Work.Argv,
			Options: optionWords(&found.Submission), Selector: selectorWords(found.Filter), Scripts: scriptsOf(found.Work)}
		r.Signer, r.Removed = m.signer(found)
		records = append(records, r)
	}
	return records
}

// loadUploads reads the batches that have a memo with an upload, and returns their IDs.
func (m *Memory) loadUploads(ctx context.Context) (batches []string, err error) {
	items, err := m.shelf().List(ctx, memosDir)
	if err != nil {
		return nil, err
	}
	var dirs []string
	for _, item := range items {
		if strings.HasSuffix(item.Name, withUpload) {
			dirs = append(dirs, path.Dir(item.Name)+"/")
		}
	}
	err = m.loadDirs(ctx, dirs)
	for _, dir := range dirs {
		for _, found := range m.memos[dir] {
			batches = append(batches, found.Batch)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(batches))), err
}

// noteFault prints an error of the depot with its hint.
func noteFault(c *command.Call, what string, err error) {
	f := fault.Of(operator.DepotFault(err))
	c.Notef("fleet: %s", strings.TrimSuffix(fmt.Sprintf("%s: %s; %s", what, f.Msg, strings.ReplaceAll(f.Hint, "\n", "; ")), "; "))
}
