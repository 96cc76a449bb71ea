package storage

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/release/history"
)

// maxConcurrentCopies limits the objects that a DepotCopier holds in memory.
const maxConcurrentCopies = 8

// DepotCopier copies a team's releases, plugins and batch records to another depot. It only adds objects, so it is safe to
// interrupt and repeat. It stores a version after its files, so an unfinished copy shows as a gap. Readers verify the objects, as
// they do in any depot.
type DepotCopier struct {
	From, To depot.Shelf
	// ReserveDestination returns a reservation in the destination. It is called only if there is something to copy.
	ReserveDestination func() (depot.Reservation, error)
	// DestinationFreeBytes returns the space that the destination has left for files, or math.MaxInt64 if that is unknown.
	DestinationFreeBytes func() int64
	// BatchRecordExpiry returns when a batch record expires, which a listing does not say.
	BatchRecordExpiry func(item depot.ShelfItem, file []byte) time.Time
	// OnProgress is called after each object, but never concurrently. The sizes are in bytes.
	OnProgress func(copied, total int64)
}

// CopyResult is the result of DepotCopier.Run, even if it fails.
type CopyResult struct {
	SourceListed       bool     // the source has listed its objects
	CompletedReleases  []string // the releases that the copy completed
	UnfinishedReleases []string // the releases that the destination may still be missing
}

// copyRun is the state of one DepotCopier.Run.
type copyRun struct {
	DepotCopier
	reservation depot.Reservation

	mu                      sync.Mutex
	objectsLeftByRelease    map[string]int // the number of objects to copy, by release
	copiedBytes, totalBytes int64
}

// copyStages are groups of objects, each of which must be stored before the next.
type copyStages [][]depot.ShelfItem

func (s copyStages) add(stage int, item depot.ShelfItem) copyStages {
	for len(s) <= stage {
		s = append(s, nil)
	}
	s[stage] = append(s[stage], item)
	return s
}

// Run copies the objects that the destination is missing. If a release fails, Run continues with the others, and returns
// the first error.
func (c DepotCopier) Run(ctx context.Context) (CopyResult, error) {
	items, err := c.From.List(ctx, "")
	if err != nil {
		return CopyResult{}, fmt.Errorf("cannot read the previous depot: %w", err)
	}

	present, err := c.To.List(ctx, "")
	run := &copyRun{DepotCopier: c, objectsLeftByRelease: map[string]int{}}
	releases, records := run.planMissing(items, present)
	if err == nil {
		err = run.copyAll(ctx, releases, records)
	}

	result := CopyResult{SourceListed: true}
	for _, release := range slices.Sorted(maps.Keys(run.objectsLeftByRelease)) {
		if run.objectsLeftByRelease[release] == 0 {
			result.CompletedReleases = append(result.CompletedReleases, release)
		} else {
			result.UnfinishedReleases = append(result.UnfinishedReleases, release)
		}
	}

	return result, err
}

// planMissing returns the missing objects. It skips temporary patches.
func (c *copyRun) planMissing(items, present []depot.ShelfItem) (releases map[string]copyStages, records copyStages) {
	isPresent := map[string]bool{}
	for _, item := range present {
		isPresent[item.Name] = true
	}

	const parts, versions = 0, 1
	releases = map[string]copyStages{}
	earlier := map[string]int{}
	slices.SortStableFunc(items, func(a, b depot.ShelfItem) int { return a.StoredAt.Compare(b.StoredAt) })

	for _, item := range items {
		o, inRelease := history.ParseObject(item.Name)
		switch {
		case isPresent[item.Name]:
			continue
		case strings.HasPrefix(item.Name, depot.ShelfRecordsPrefix): // a batch's oldest record counts, so keep their sequence
			records = records.add(earlier[depot.ShelfDir(item.Name)], item)
			earlier[depot.ShelfDir(item.Name)]++
		case strings.HasPrefix(item.Name, depot.ShelfPluginsPrefix):
			records = records.add(0, item)
		case !inRelease:
			continue
		case o.Kind == history.KindVersion:
			releases[o.Release] = releases[o.Release].add(versions, item)
		default:
			releases[o.Release] = releases[o.Release].add(parts, item)
		}

		c.totalBytes += item.Size
		if inRelease {
			c.objectsLeftByRelease[o.Release]++
		}
	}

	return releases, records
}

func (c *copyRun) copyAll(ctx context.Context, releases map[string]copyStages, records copyStages) (err error) {
	if c.totalBytes == 0 {
		return nil
	}
	if c.reservation, err = c.ReserveDestination(); err != nil {
		return err
	}

	var first error
	for _, name := range slices.Sorted(maps.Keys(releases)) {
		err := c.copyRelease(ctx, name, releases[name])
		if errors.Is(err, depot.ErrUnreachable) || ctx.Err() != nil { // the others would fail too
			if err != nil {
				return err
			}
			return ctx.Err()
		}
		if first == nil {
			first = err
		}
	}

	recordsErr := c.copyStages(ctx, records)
	if first != nil {
		return first
	}
	return recordsErr
}

// copyRelease refuses a release that does not fit, because nothing would prune the files of a partial copy.
func (c *copyRun) copyRelease(ctx context.Context, name string, objects copyStages) error {
	var size int64
	for _, item := range slices.Concat(objects...) {
		size += depot.QuotaCost(item.Size)
	}

	if free := c.DestinationFreeBytes(); size > free {
		return fault.New(fault.Refused, "depot_refused", "release %s needs %s, but the new depot has only %s left",
			name, printable.Size(size), printable.Size(free)).
			WithSteps(remedy.Fix("the depot's operator can free disk space or raise --max-gib"))
	}

	return c.copyStages(ctx, objects)
}

func (c *copyRun) copyStages(ctx context.Context, objects copyStages) error {
	for _, stage := range objects {
		group, ctx := errgroup.WithContext(ctx)
		group.SetLimit(maxConcurrentCopies)
		for _, item := range stage {
			group.Go(func() error {
				err := c.copyObject(ctx, item)
				if err == nil {
					c.recordProgress(item)
				}
				return err
			})
		}
		if err := group.Wait(); err != nil {
			return err
		}
	}

	return nil
}

func (c *copyRun) copyObject(ctx context.Context, item depot.ShelfItem) error {
	data, err := c.From.Get(ctx, item.Name)
	if errors.Is(err, depot.ErrObjectNotFound) { // it was pruned or expired after the listing
		return nil
	}
	if err != nil {
		return fmt.Errorf("cannot read the previous depot: %w", err)
	}

	var until time.Time
	if strings.HasPrefix(item.Name, depot.ShelfRecordsPrefix) {
		until = c.BatchRecordExpiry(item, data)
		if until.Before(time.Now()) { // a bucket removes records late
			return nil
		}
	}

	return c.To.Put(ctx, c.reservation, item.Name, data, until)
}

func (c *copyRun) recordProgress(item depot.ShelfItem) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if o, inRelease := history.ParseObject(item.Name); inRelease {
		c.objectsLeftByRelease[o.Release]--
	}
	c.copiedBytes += item.Size
	c.OnProgress(c.copiedBytes, c.totalBytes)
}
