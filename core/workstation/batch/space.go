package batch

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/filearchive"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
)

// DepotUsage returns how full the built-in depot is. It returns nil for a bucket, and if the depot does not say.
func (c *Client) DepotUsage(ctx context.Context) *depot.Usage {
	builtIn, isBuiltIn := c.Depot.BuiltIn()
	if !isBuiltIn {
		return nil
	}
	usage, err := localstate.DepotUsage(ctx, builtIn, c.Plane.Team())
	if err != nil {
		c.Progress.Verbosef("cannot read the depot's usage: %v", err)
		return nil
	}
	return &usage
}

// checkFitAndFreeSpace checks before uploading that a job's files can fit in the depot at all. If they would nearly fill it,
// checkFitAndFreeSpace deletes the files of finished batches. It finds those through the team's records, because a CI job in a
// fresh container has no local ones.
func (c *Client) checkFitAndFreeSpace(ctx context.Context, job *Job) error {
	measured, err := filearchive.Measure(job.Files.Paths())
	size := measured.ContentBytes
	if errors.Is(err, filearchive.ErrTooLarge) {
		return fault.Usagef("cannot use --file %w; nothing was uploaded", err)
	}

	for _, loss := range slices.Sorted(maps.Keys(measured.PathsByLoss)) {
		c.Progress.Notef("fleet: warning: with --file, %s: %s", loss, phrase.JoinNamesTruncated(measured.PathsByLoss[loss]))
	}

	smallVersion := job.Work.Release != nil && size <= depot.FilesPieceBytes // checking the space would take as long as the upload
	if err != nil || job.Files.IsEmpty() || smallVersion {                   // the upload reports a file that it cannot read
		return nil
	}

	crowded := false
	for _, space := range c.applicableQuotas(ctx) {
		if size > space.FilesLimitBytes {
			return fault.New(fault.Refused, "depot_refused", "the files total %s, but the depot accepts at most %s from this key; nothing was uploaded",
				printable.Size(size), printable.Size(space.FilesLimitBytes)).
				WithSteps(remedy.Fix("the depot's operator can free disk space or raise --max-gib"))
		}
		space.UsedBytes += size
		crowded = crowded || space.IsNearlyFull()
	}

	if crowded && !c.DryRun {
		if err := c.FreeFinishedTeamUploads(ctx, c.Depot); err != nil {
			c.Progress.Notef("fleet: cannot free space in the depot: %v", err)
		}
	}

	return nil
}

// applicableQuotas returns the quotas that apply to this command's uploads: the whole depot's, and for a limited key, that
// key's share.
func (c *Client) applicableQuotas(ctx context.Context) []depot.SpaceUsage {
	usage := c.DepotUsage(ctx)
	if usage == nil {
		return nil
	}
	spaces := []depot.SpaceUsage{usage.SpaceUsage}
	for _, share := range usage.KeyShares {
		if own, err := c.SigningKey.PublicKey(); err == nil && share.KeyFingerprint == ssh.FingerprintSHA256(own) {
			spaces = append(spaces, share.UsageWithDiskLimit())
		}
	}
	return spaces
}

// RoomForFiles returns how many more bytes of files the depot accepts from this key. A bucket has no limit.
func (c *Client) RoomForFiles(ctx context.Context) int64 {
	room := int64(math.MaxInt64)
	for _, space := range c.applicableQuotas(ctx) {
		room = min(room, (space.FilesLimitBytes-space.UsedBytes)/10*9) // encryption and output need some too
	}
	return room
}
