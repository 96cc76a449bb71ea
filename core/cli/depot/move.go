package depot

import (
	"context"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/release/storage"
)

// copyReservationLifetime is how long the reservation for a copy lasts.
const copyReservationLifetime = 24 * time.Hour

// depotMove is a change from one depot to another.
type depotMove struct {
	call           *factory.Call
	plane          *localstate.Plane
	signingKey     batch.Key
	from, to       depot.Location
	lastCopyResult storage.CopyResult // the result of the latest copy
}

// configuredDepot returns the team's depot, or else the user's, or nil.
func (m *depotMove) configuredDepot() (*depot.Location, error) {
	if v := m.plane.Team(); v != nil && v.Settings != nil && v.Settings.Depot != nil {
		return new(v.Settings.Depot.Location()), nil
	}
	return m.call.Factory.Dirs.SavedDepotLocation()
}

// mayChangeTeamDepot is false for a member who can only follow an administrator's choice.
func (m *depotMove) mayChangeTeamDepot() bool {
	v := m.plane.Team()
	if !v.Mode().HasChain() {
		return true
	}
	own, _ := teamlist.FindKey(v.MemberList.Keys(), m.plane.Login().KeyFingerprint())
	return own.Admin
}

// saveChoiceForTeam saves the choice for the team, and tells both depots. teamautosave.WrapCommand retries and reports a failure.
func (m *depotMove) saveChoiceForTeam(ctx context.Context) {
	if m.plane.Team() == nil || teamautosave.SaveNow(ctx, m.call, m.plane) != nil {
		return
	}
	if saved, err := m.call.Factory.Plane(); err == nil {
		m.call.Factory.RefetchTeam(saved)
	}
}

// copyReleasesAndRecords copies the releases and batch records that m.to is missing.
func (m *depotMove) copyReleasesAndRecords(ctx context.Context) error {
	from, err := m.call.Factory.OpenDepot(m.from)
	if err != nil {
		return err
	}
	defer from.Close()

	to, err := m.call.Factory.OpenDepot(m.to)
	if err != nil {
		return err
	}
	defer to.Close()

	v := m.plane.Team()
	bar := &progressBar{call: m.call.Call}
	m.lastCopyResult, err = storage.DepotCopier{
		From: from.Shelf(string(v.Chain.IdentityDigest)),
		To:   to.Shelf(string(v.Chain.IdentityDigest)),
		ReserveDestination: func() (depot.Reservation, error) {
			need := depot.ReserveOptions{Until: time.Now().Add(copyReservationLifetime), SlotLimitBytes: depot.MaxObjectBytes}
			return batch.ReserveDepotStorage(ctx, batchcmd.NewStderrPrinter(m.call.Call), to, m.signingKey, need)
		},
		DestinationFreeBytes: func() int64 { return freeBytes(ctx, to) },
		BatchRecordExpiry: func(item depot.ShelfItem, file []byte) time.Time {
			return batch.RecordExpiry(v, from.DecryptionKey, item, file)
		},
		OnProgress: bar.show,
	}.Run(ctx)
	bar.erase()

	if len(m.lastCopyResult.CompletedReleases) > 0 {
		m.call.Notef("copied releases: %s", strings.Join(m.lastCopyResult.CompletedReleases, ", "))
	}
	return localstate.WrapDepotError(err)
}

// freeBytes implements storage.DepotCopier.DestinationFreeBytes.
func freeBytes(ctx context.Context, d *localstate.Depot) int64 {
	if builtIn, isBuiltIn := d.BuiltIn(); isBuiltIn {
		if usage, err := builtIn.Usage(ctx, ""); err == nil {
			return max(usage.FilesLimitBytes-usage.UsedBytes, 0)
		}
	}
	return math.MaxInt64
}

func (m *depotMove) warnOfUncopied(cause error) {
	c := m.call
	c.Notef("fleet: warning: cannot copy all releases and batch records: %s", fault.Of(cause).Msg)

	releases := m.lastCopyResult.UnfinishedReleases
	if !m.lastCopyResult.SourceListed {
		known, _, _ := storage.ReadSeenRevisions(&batch.Client{Finder: &batch.Finder{Plane: m.plane}, Dirs: c.Factory.Dirs})
		releases = slices.Sorted(maps.Keys(known))
	}
	if len(releases) > 0 {
		c.Notef("fleet: releases that the new depot may be missing: %s", strings.Join(releases, ", "))
	}

	if len(m.plane.Team().PluginPins()) > 0 {
		c.Notef("fleet: the new depot may be missing the team's plugins; if the previous one is gone, repeat fleet plugin install --team")
	}

	c.Notef("hint: to finish the copy later, run: %s", m.copyFromCommandLine())
}

func (m *depotMove) copyFromCommandLine() string {
	return "fleet depot copy-from " + command.Quote(locationArgs(m.from)...)
}

// followUpNotes returns the notes that follow a move. It never recommends an abandoned depot, which is dead or may be compromised.
func (m *depotMove) followUpNotes(isAbandoned, usedGit bool) []string {
	notes := []string{"fleet: output and fetched files stay in the previous depot; waiting orders still use it"}
	losesRelays := m.to.Bucket != "" && m.from.Bucket == ""
	if losesRelays {
		notes = append(notes, "fleet: a bucket cannot relay connections, and keeps no backup for fleet team recover")
	}
	if isAbandoned {
		return notes
	}

	notes[0] += ", so keep it until they finish"
	if losesRelays {
		notes = append(notes, "hint: to keep relaying through the previous depot, run: fleet depot use "+command.Quote(locationArgs(m.from)...)+" --for-meetings")
	}
	if usedGit {
		notes = append(notes, "hint: colleagues and jobs publish to the previous depot until they pull; after they all have, run: "+m.copyFromCommandLine())
	}

	return notes
}
