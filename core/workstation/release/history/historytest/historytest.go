// Package historytest builds releases from short descriptions, for the tests of history and planner.
package historytest

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
)

// ReleaseAfterLoss returns a release whose machine "pilot" has the lost version v9. A member has accepted the loss up to 20.
func ReleaseAfterLoss(revisions ...string) (r *history.Release, pilot *history.Machine) {
	r = NewReleaseWithRings(revisions...)
	pilot = r.MachineNamed("pilot")
	pilot.Report.HasReleases = []wire.MachineRelease{{Name: r.Name, Version: "v9", Number: 9}}
	r.Indexes = []history.IndexDoc{r.IndexAcceptingGaps(history.Header{Number: 20}, 0)}
	return r, pilot
}

// AddEntrySets stores each set of entries with the usual signer, or with the signer for its number. "-" leaves the set out.
func AddEntrySets(r *history.Release, usual string, signers map[int64]string) {
	for _, v := range r.Revisions {
		if v.EntriesRevision == 0 {
			continue
		}
		v.EntriesSignedBy = cmp.Or(signers[v.EntriesRevision], usual)
		if v.EntriesSignedBy == "-" {
			v.EntriesSignedBy = usual
			continue
		}
		r.AuthorizedObjects = append(r.AuthorizedObjects,
			history.Object{Kind: history.KindEntries, RevisionNumber: v.EntriesRevision, SignerTag: history.SignerTag(v.EntriesSignedBy)})
	}
}

// Now is the time at which all releases of this package are read.
var Now = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)

// Rights has a key of each kind. Its fingerprint is its name.
var Rights = history.NewRights([]teamlist.Key{
	{Fingerprint: "member", Comment: "member"},
	LimitedKey("job", wire.SignerLimits{AllowedCommands: [][]string{{"deploy"}}, PublishableReleases: []string{"till"}}),
	LimitedKey("uploader", wire.SignerLimits{AllowedCommands: [][]string{{"deploy"}}, PublishableReleases: []string{"till"}, AllowFiles: true}),
	LimitedKey("narrowed", wire.SignerLimits{AllowedCommands: [][]string{{"true"}}, PublishableReleases: []string{"till"}}),
	LimitedKey("other", wire.SignerLimits{AllowedCommands: [][]string{{"deploy"}}, PublishableReleases: []string{"site"}}),
	LimitedKey("expired", wire.SignerLimits{ValidUntil: wire.Time{Time: Now}}),
	LimitedKey("moved", wire.SignerLimits{AllowedCommands: [][]string{{"deploy"}}, PublishableReleases: []string{"site"}}),
	LimitedKey("demoted", wire.SignerLimits{AllowedCommands: [][]string{{"deploy"}}, PublishableReleases: []string{"till"}}),
	LimitedKey("local", wire.SignerLimits{AllowedCommands: [][]string{{"deploy"}}, PublishableReleases: []string{"till"},
		AllowFiles: true, OnMachineTags: []string{wire.MachineTagFromAudience("another")}}),
	LimitedKey("other-uploader", wire.SignerLimits{AllowedCommands: [][]string{{"deploy"}}, PublishableReleases: []string{"site"}, AllowFiles: true}),
	{Fingerprint: "promoted"},
}, []teamlist.FormerKey{{MemberName: "gone", Fingerprint: "gone"}}, []teamlist.Key{
	{Fingerprint: "demoted"},
	{Fingerprint: "demoted-and-gone"},
	LimitedKey("demoted-and-gone", wire.SignerLimits{}),
	LimitedKey("promoted", wire.SignerLimits{}),
	LimitedKey("gone-uploader", wire.SignerLimits{AllowedCommands: [][]string{{"deploy"}}, PublishableReleases: []string{"till"}, AllowFiles: true}),
	{Fingerprint: "gone"},
	LimitedKey("moved", wire.SignerLimits{AllowedCommands: [][]string{{"deploy"}}, PublishableReleases: []string{"till"}}),
}, Now)

// LimitedKey returns a key whose fingerprint is its name.
func LimitedKey(name string, limits wire.SignerLimits) teamlist.Key {
	return teamlist.Key{Fingerprint: name, Comment: name, OrdersOnly: true, Limits: &limits}
}

// NewRelease returns the release "till". Each version is "NAME STATE [SIGNER]", the earliest first and with the number 1.
// The name "-" is a removal. The plane has the batches of all.
func NewRelease(versions ...string) *history.Release {
	r := &history.Release{Name: "till", Rights: Rights}
	for i, text := range versions {
		words := append(strings.Fields(text), "member")
		doc := history.VersionDoc{Release: r.Name, Number: int64(i + 1), Version: strings.Trim(words[0], "-")}
		r.AddRevision(history.SignedDoc[history.VersionDoc]{Doc: doc, Signer: words[2]})

		v := r.Revision(doc.Number)
		if v == nil {
			continue
		}

		v.VersionStatus = history.VersionStatus{State: words[1], Batch: &wire.Batch{ID: v.BatchID()}}
		r.SetAndValidateBody(v, history.Body{
			Work:     orderspec.Work{Argv: []wire.Exact{"deploy"}},
			Pacing:   wire.Pacing{Canary: 1},
			Machines: history.Selection{Except: []string{"outside"}},
		})
	}

	return r
}

// AddMachine adds a machine that has the version with this number, or none for 0. Each order is "NUMBER STATE", or empty.
func AddMachine(r *history.Release, name string, has int64, orders ...string) *history.Machine {
	m := &history.Machine{ID: name, Name: name}
	if has != 0 {
		m.Report.HasReleases = []wire.MachineRelease{{ReleaseMark: r.Revision(has).Mark()}}
	}

	for _, text := range orders {
		number, state, isOrder := strings.Cut(text, " ")
		if !isOrder {
			continue
		}
		v := r.Revision(int64(number[0] - '0'))
		m.Report.Orders = append(m.Report.Orders, wire.OrderRecord{State: state, Batch: v.BatchID(), Release: new(v.Mark())})
	}

	r.TeamMachines = append(r.TeamMachines, m)
	return m
}

// NamesOf returns the machines' names with spaces between them.
func NamesOf(machines []*history.Machine) string {
	var names []string
	for _, m := range machines {
		names = append(names, m.Name)
	}
	return strings.Join(names, " ")
}

// CodeOf returns the code of an error, or "" for nil.
func CodeOf(err error) string {
	if err == nil {
		return ""
	}
	return fault.Of(err).Code
}

// NumberOf returns the number of a revision, or 0 for nil.
func NumberOf(v *history.Revision) int64 {
	if v == nil {
		return 0
	}
	return v.Number
}

// NewReleaseWithRings builds a test release named "till" for an upgraded team. It has three machines with nothing
// installed: "stable", "pilot" and "office".
//
// Each argument describes one revision, oldest first, and the revisions are numbered from 1. The form is "NAME STATE SELECTOR
// [KIND]", as in "v1 good role=kiosk". KIND is one of:
//   - only: published with --only
//   - old: published without rings
//   - promotion: promotes the latest revision with the same NAME
//   - entries: only replaces per-machine files
//   - each: a version that has per-machine files
func NewReleaseWithRings(revisions ...string) *history.Release {
	r := &history.Release{Name: "till", Rights: Rights}
	for i, text := range revisions {
		words := append(strings.Fields(text), "")
		kind := words[3]
		doc := history.VersionDoc{
			Release: r.Name, Number: int64(i + 1),
			Version:        words[0],
			UsesRings:      kind != "old",
			PreviousNumber: int64(i),
			ScopeDigest:    []byte(words[2]),
		}

		doc.KeepsOnlySelected, doc.OnlyNewEntries = kind == "only", kind == "entries"
		if kind == "promotion" {
			doc.PromotesNumber = r.LatestVersionNamed(doc.Version).Number
		}
		if kind == "entries" || kind == "each" {
			doc.EntriesRevision = doc.Number
		}

		r.AddRevision(history.SignedDoc[history.VersionDoc]{Doc: doc, Signer: "member"})
		v := r.Revisions[0]
		v.PromotedVersion = r.Revision(v.PromotesNumber)
		v.VersionStatus = history.VersionStatus{State: words[1], Batch: &wire.Batch{ID: v.BatchID()}}
		r.SetAndValidateBody(v, history.Body{Work: orderspec.Work{Argv: []wire.Exact{"deploy"}}, Machines: history.Selection{LabelSelector: words[2]}})
	}

	r.PropagateStateToPromotions()
	AddMachine(r, "stable", 0).Labels = map[string]string{"role": "kiosk", "site": "north"}
	AddMachine(r, "pilot", 0).Labels = map[string]string{"role": "kiosk", "ring": "beta"}
	AddMachine(r, "office", 0).Labels = map[string]string{"site": "north"}
	return r
}

// StableAndBeta has the revisions of two rings, with semicolons between them.
const StableAndBeta = "v4 good role=kiosk;v5 good ring=beta"

// SignLatestAsJob adds rights to the key "job", which has signed the latest revision.
func SignLatestAsJob(r *history.Release, now teamlist.Key, before ...teamlist.Key) {
	r.Rights = history.NewRights([]teamlist.Key{Rights.CurrentKeys[0], now}, nil, before, Now)
	r.LatestVersionChange().Signer = "job"
	r.SetAndValidateBody(r.LatestVersionChange(), *r.LatestVersionChange().OpenedBody)
}

// MakeBodiesUnreadable makes the release look as it does to a job, which does not have the team key.
func MakeBodiesUnreadable(r *history.Release) {
	for _, v := range r.Revisions {
		v.OpenedBody, v.UnreadableErr = nil, history.ErrNoTeamKey
		v.Selects = func(*history.Machine) bool { return true }
	}
}

// SignedByOtherMachinesJob returns a change that gives these revisions to a job for other machines.
func SignedByOtherMachinesJob(numbers ...int64) func(*history.Release) {
	return func(r *history.Release) {
		for _, number := range numbers {
			v := r.Revision(number)
			v.Signer = "local"
			r.SetAndValidateBody(v, *v.OpenedBody)
		}
	}
}

// ResultsWithExitCodes returns one result for each exit code, each from a different machine.
func ResultsWithExitCodes(codes ...int) (all history.Results) {
	for i, code := range codes {
		all.AddIfRelevant(history.SignedResult{Machine: strconv.Itoa(i), ExitCode: code})
	}
	return all
}
