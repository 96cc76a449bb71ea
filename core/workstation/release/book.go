package release

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/teamdir"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/batch/ordering"
	"fleet.example/fleet/core/workstation/operator"
)

// Book is what the depot and the plane say about a team's releases, at the start of one command.
type Book struct {
	call   *command.Call
	client *ordering.Client
	depot  *operator.Depot
	shelf  depot.Shelf
	team   *teamdir.View
	keys   []teamlist.Key // those that count
	now    func() time.Time

	machines []*machine // the team's, sorted by name
	releases []*Release // in the sequence in which they were first made
}

// machine is a signed entry, with what the plane says about it.
type machine struct {
	operator.TeamEntry
	report wire.ReleaseMachine
}

func (m *machine) label() string { return cmp.Or(m.Name, m.ID) }

// Release is one name with its versions.
type Release struct {
	Name     string
	versions []*Version // the latest first
	shelved  []object
	// later says who knows a later number than the depot, or is empty.
	later       string
	laterNumber int64
	laterBatch  string // a batch with open orders for that number, or ""
	sets        map[setID]*entrySet
}

// Version is one version of a release.
type Version struct {
	versionDoc
	signer  string
	release *Release
	verdict *signedDoc[verdictDoc] // the latest one, or nil

	judged *judgement // nil until Book.judge has run
	opened *body
}

// Mark returns the version's name and number.
func (v *Version) Mark() wire.ReleaseMark {
	return wire.ReleaseMark{Name: v.Release, Version: v.Version, Number: v.Number}
}

func (v *Version) removes() bool { return v.Version == "" }

// batchID returns the ID of the batch that publishes the version.
func (v *Version) batchID() string {
	version := strings.ReplaceAll(cmp.Or(v.Version, "removed"), "+", "_")
	return fmt.Sprintf("%s-%.16s-%s", v.Release, version, strconv.FormatInt(v.Number, 36))
}

// latest returns nil if the depot has no version.
func (r *Release) latest() *Version {
	if len(r.versions) == 0 {
		return nil
	}
	return r.versions[0]
}

// Mark returns the latest version of a release whose versions the depot has.
func (r *Release) Mark() wire.ReleaseMark { return r.latest().Mark() }

func (r *Release) exists() bool { return r.latest() != nil && !r.latest().removes() }

// shelfOf returns an error unless the person has what releases need.
func shelfOf(client *ordering.Client) (depot.Shelf, error) {
	v := client.Plane.Team()
	switch {
	case v == nil:
		return nil, fault.New(fault.Refused, "no_team", "releases need a team, also for one person").WithHint("fleet team init DIR")
	case !v.Chained():
		return nil, fault.New(fault.Refused, "team_not_upgraded", "releases need a team that is upgraded").WithHint("fleet team upgrade")
	case client.Depot == nil:
		return nil, fault.New(fault.Refused, "no_depot", "releases need a depot").WithHint("fleet help depot")
	}
	return client.Depot.Shelf(string(v.Chain.Identity)), nil
}

// Open reads the team's releases.
func Open(ctx context.Context, client *ordering.Client) (*Book, error) {
	shelf, err := shelfOf(client)
	if err != nil {
		return nil, err
	}
	held, err := client.Plane.TeamHeld()
	if err != nil {
		return nil, err
	}
	b := &Book{call: client.Call, client: client, depot: client.Depot, shelf: shelf, team: client.Plane.Team(), keys: held.Keys, now: time.Now}
	remembered, err := b.remembered()
	if err != nil {
		return nil, err
	}
	report, err := client.Results.Releases(ctx)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(b.readMachines(report), b.readShelf(ctx)); err != nil {
		return nil, err
	}
	b.findLater(report, remembered)
	slices.SortFunc(b.releases, func(x, y *Release) int { return cmp.Or(cmp.Compare(x.first(), y.first()), cmp.Compare(x.Name, y.Name)) })
	b.remember()
	return b, nil
}

// OpenIfAny is like Open, but returns nil if the person has no releases. It then asks the plane nothing.
func OpenIfAny(ctx context.Context, client *ordering.Client) (*Book, error) {
	shelf, err := shelfOf(client)
	if err != nil {
		return nil, nil
	}
	items, err := shelf.List(ctx, shelfPrefix)
	if len(items) > 0 {
		return Open(ctx, client)
	}
	b := &Book{call: client.Call, team: client.Plane.Team()}
	if known, _ := b.remembered(); len(known) == 0 { // a depot that is down or old concerns only those who have releases
		return nil, nil
	}
	if err != nil {
		return nil, operator.DepotFault(err)
	}
	return Open(ctx, client)
}

func (r *Release) first() int64 {
	if r.latest() == nil {
		return 0
	}
	return r.latest().First
}

func (b *Book) readMachines(report wire.ReleaseReport) error {
	for _, row := range report.Machines {
		entry, err := b.client.Plane.TeamEntry(row.ID)
		if err != nil {
			return err
		}
		if entry.ID != "" {
			b.machines = append(b.machines, &machine{entry, row})
		}
	}
	slices.SortFunc(b.machines, func(x, y *machine) int { return cmp.Or(nameset.Compare(x.Name, y.Name), cmp.Compare(x.ID, y.ID)) })
	b.machines = slices.CompactFunc(b.machines, func(x, y *machine) bool { return x.ID == y.ID })
	return nil
}

// release returns the release with this name, and adds an empty one if there is none.
func (b *Book) release(name string) *Release {
	for _, r := range b.releases {
		if r.Name == name {
			return r
		}
	}
	r := &Release{Name: name, sets: map[setID]*entrySet{}}
	b.releases = append(b.releases, r)
	return r
}

// Find returns a release that exists, or one that the depot has lost.
func (b *Book) Find(name string) (*Release, error) {
	if err := wire.CheckReleaseName(name); err != nil {
		return nil, fault.Usagef("%q: %w", name, err)
	}
	if r := b.release(name); r.exists() || r.later != "" {
		return r, nil
	}
	return nil, fault.New(fault.NotFound, wire.CodeNotFound, "the team has no release %s", name).WithHint("fleet release ls lists the releases")
}

// named returns the releases with these names, or all if there are no names.
func (b *Book) named(names []string) ([]*Release, error) {
	for _, name := range names {
		if _, err := b.Find(name); err != nil {
			return nil, err
		}
	}
	return slices.DeleteFunc(slices.Clone(b.releases), func(r *Release) bool { return len(names) > 0 && !slices.Contains(names, r.Name) }), nil
}

// isAhead reports whether no machine would accept the number.
func (b *Book) isAhead(number int64) bool {
	return number > b.now().Add(wire.MaxOrderAhead).UnixMilli()
}

func (b *Book) readShelf(ctx context.Context) error {
	items, err := b.shelf.List(ctx, shelfPrefix)
	if err != nil {
		return operator.DepotFault(err)
	}
	byKind := map[string][]object{}
	for _, item := range items {
		if o, valid := parseObject(item.Name); valid && !b.isAhead(o.number) {
			r := b.release(o.release)
			r.shelved = append(r.shelved, o)
			byKind[o.kind] = append(byKind[o.kind], o)
		}
	}
	versions, err := read[versionDoc](ctx, b, byKind[kindVersion])
	if err != nil {
		return err
	}
	for _, s := range versions {
		b.addVersion(s)
	}
	verdicts, err := read[verdictDoc](ctx, b, byKind[kindVerdict])
	for _, s := range verdicts {
		b.addVerdict(s)
	}
	return err
}

// addVersion keeps one document for each number. An administrator's signature takes the place of an earlier one.
func (b *Book) addVersion(s signedDoc[versionDoc]) *Version {
	r := b.release(s.doc.Release)
	v := &Version{versionDoc: s.doc, signer: s.signer, release: r}
	if mark := v.Mark(); mark.Check() != nil {
		return nil
	}
	i, found := slices.BinarySearchFunc(r.versions, v, func(x, y *Version) int { return cmp.Compare(y.Number, x.Number) })
	switch {
	case !found:
		r.versions = slices.Insert(r.versions, i, v)
	case b.trustOf(v.signer, r.Name) > b.trustOf(r.versions[i].signer, r.Name):
		r.versions[i] = v
	}
	return v
}

func (r *Release) version(number int64) *Version {
	if i := slices.IndexFunc(r.versions, func(v *Version) bool { return v.Number == number }); i >= 0 {
		return r.versions[i]
	}
	return nil
}

// addVerdict ignores a stranger's verdict, and that of a job about another key's version.
func (b *Book) addVerdict(s signedDoc[verdictDoc]) {
	v := b.release(s.doc.Release).version(s.doc.Number)
	trust := b.trustOf(s.signer, s.doc.Release)
	if v == nil || trust == stranger || trust == limited && s.signer != v.signer || !slices.Contains([]string{Good, Failed, Cancelled}, s.doc.State) {
		return
	}
	if v.verdict == nil || cmp.Or(s.doc.At.Compare(v.verdict.doc.At), cmp.Compare(trust, b.trustOf(v.verdict.signer, v.Release))) > 0 {
		v.verdict = &s
	}
}

// findLater notes for each release who knows a later number than the depot.
func (b *Book) findLater(report wire.ReleaseReport, remembered map[string]int64) {
	note := func(who string, mark wire.ReleaseMark) {
		if wire.CheckReleaseName(mark.Name) != nil || b.isAhead(mark.Number) {
			return
		}
		r := b.release(mark.Name)
		if (r.latest() == nil || mark.Number > r.latest().Number) && mark.Number > r.laterNumber {
			r.later, r.laterNumber = who, mark.Number
		}
	}
	for name, number := range remembered {
		note("this computer", wire.ReleaseMark{Name: name, Number: number})
	}
	for _, m := range b.machines {
		for _, has := range m.report.Has {
			note(m.label(), has.ReleaseMark)
		}
	}
	for _, mark := range report.Latest {
		note("the plane", mark)
	}
	for _, m := range report.Machines {
		for _, o := range m.Orders {
			if o.Release != nil && wire.CheckReleaseName(o.Release.Name) == nil && standing.IsOpen(&o) && b.release(o.Release.Name).laterNumber == o.Release.Number {
				b.release(o.Release.Name).laterBatch = o.Submitter + ":" + o.Batch
			}
		}
	}
}

// checkComplete returns an error if the depot has lost or hides a version.
func (r *Release) checkComplete() error {
	if r.later == "" {
		return nil
	}
	hint := fmt.Sprintf("restore the depot; if the version is lost, run fleet release rm %s, and publish it again", r.Name)
	if r.laterBatch != "" {
		hint += "\nif nobody has published that version: " + command.Quote("fleet", "order", "cancel", r.laterBatch)
	}
	return fault.New(fault.Refused, "release_missing", "the depot lacks the version of %s that was signed at %s, which %s knows",
		r.Name, time.UnixMilli(r.laterNumber).Format(time.DateTime), r.later).WithHint("%s", hint)
}

// nextNumber returns the number for a new version. It is the present time, unless a clock was ahead.
func (b *Book) nextNumber(r *Release) int64 {
	number := max(b.now().UnixMilli(), r.laterNumber+1)
	if r.latest() != nil {
		number = max(number, r.latest().Number+1)
	}
	return number
}

// numbersFile has, in the team's state, the latest number that this computer has seen of each release.
const numbersFile = "releases.json"

func (b *Book) numbersPath() (string, error) {
	state, err := operator.DirsOf(b.call.Getenv).TeamState(b.team.List.Team)
	return filepath.Join(state, numbersFile), err
}

func (b *Book) remembered() (map[string]int64, error) {
	numbers := map[string]int64{}
	path, err := b.numbersPath()
	if err == nil {
		err = durable.ReadJSON(path, &numbers)
	}
	return numbers, err
}

// remember stores the latest numbers. If that fails, the plane and the machines still know them.
func (b *Book) remember() {
	before, err := b.remembered()
	numbers := maps.Clone(before)
	for _, r := range b.releases {
		if v := r.latest(); v != nil && b.trustOf(v.signer, r.Name) != stranger {
			numbers[r.Name] = max(numbers[r.Name], v.Number)
		}
	}
	if err == nil && !maps.Equal(before, numbers) {
		path, _ := b.numbersPath()       // remembered has reported the error
		text, _ := json.Marshal(numbers) // cannot fail
		err = durable.WriteFile(path, text, 0o600)
	}
	if err != nil {
		operator.Verbosef(b.call, "cannot remember the numbers of the releases: %v", err)
	}
}
