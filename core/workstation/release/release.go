package release

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/operator"
)

// machine is a machine of the team, with what the plane says about it.
type machine struct {
	operator.TeamEntry
	report  wire.ReleaseMachine
	address string // for orders; empty if this computer has none
}

func (m *machine) label() string { return cmp.Or(m.Name, m.ID) }

func (m *machine) neverJoins() bool { return m.report.Admission != nil && m.report.Admission.Expired }

// has returns the machine's version of a release. Its number is 0 if there is none.
func (m *machine) has(release string) wire.MachineRelease {
	if i := slices.IndexFunc(m.report.Has, func(has wire.MachineRelease) bool { return has.Name == release }); i >= 0 {
		return m.report.Has[i]
	}
	return wire.MachineRelease{}
}

// orderFor returns the machine's latest order for a version, or nil.
func (m *machine) orderFor(v *Revision) *wire.OrderRecord {
	return standing.OrderFor(m.report.Orders, v.Mark())
}

// repeatOf returns the machine's latest order to repeat its installed version. It returns nil if there is no such order, or
// if that order has succeeded.
func (m *machine) repeatOf(release string) *wire.OrderRecord {
	return standing.OrderFor(m.report.Repeats, m.has(release).ReleaseMark)
}

// waitingFor returns the machine's orders of a release that it has not claimed.
func (m *machine) waitingFor(release string) []wire.OrderRecord {
	return slices.DeleteFunc(slices.Concat(m.report.Orders, m.report.Repeats), func(o wire.OrderRecord) bool {
		return o.Release == nil || o.Release.Name != release || o.State != wire.OrderWaiting
	})
}

// lacks reports whether the machine has neither this version, nor a later one, nor an open order for it.
func (m *machine) lacks(v *Revision) bool {
	return m.has(v.Release).Number < v.Mark().Number && !standing.IsOpen(m.orderFor(v))
}

// Release is all that was read about one name. It is plain data, and its methods read and write nothing.
type Release struct {
	Name          string
	revisions     []*Revision // the latest first
	indexes       []indexDoc
	objects       []object // from keys that have had the right to write them
	ignored       []object // from all other keys
	gaps          []gap    // the latest first
	rings         bool     // the team is upgraded
	planeHasRings bool     // see wire.FeatureRings
	rights        rights
	machines      []*machine // all of the team, sorted by name
}

// Revision is one element of a release's chain: a version, a promotion, new entries or the removal. A promotion has its own
// number and batch, but the work and the Mark of the version that it promotes.
type Revision struct {
	versionDoc
	judgement
	signer  string
	verdict *signedVerdict      // the latest verdict of a full member, or nil
	claim   *signedVerdict      // the latest verdict of the job that published the version, or nil
	base    *Revision           // the version that a promotion promotes, or nil
	selects func(*machine) bool // true for all machines within its reach if the body cannot be opened

	body       *body // nil if it cannot be opened
	unreadable error // why body is nil
	held       error // why its author could not sign its orders today; checkNotHeld has the other causes
}

// Mark returns the name and the number that machines get.
func (v *Revision) Mark() wire.ReleaseMark {
	return wire.ReleaseMark{Name: v.Release, Version: v.Version, Number: cmp.Or(v.Promotes, v.Number)}
}

// author returns the fingerprint of the key whose limits apply to the work.
func (v *Revision) author() string {
	if v.base != nil {
		return v.base.author()
	}
	return cmp.Or(v.Author, v.signer)
}

// origin returns the fingerprint of the key that first wrote the work.
func (v *Revision) origin() string {
	if v.base != nil {
		return v.base.origin()
	}
	return cmp.Or(v.Reach, v.author())
}

func (v *Revision) removes() bool { return v.Version == "" }

// batchID returns the ID of the batch that publishes the version.
func (v *Revision) batchID() string {
	version := strings.ReplaceAll(cmp.Or(v.Version, "removed"), "+", "_")
	return fmt.Sprintf("%s-%.16s-%s", v.Release, version, strconv.FormatInt(v.Number, 36))
}

// latest returns the last version, promotion or removal. It returns nil if the depot has none.
func (r *Release) latest() *Revision {
	return find(r.revisions, func(v *Revision) bool { return !v.NewEntries })
}

// head returns the number of the last revision, or 0.
func (r *Release) head() int64 {
	if len(r.revisions) == 0 {
		return 0
	}
	return r.revisions[0].Number
}

// find returns the first version for which wanted() returns true, or nil.
func find(versions []*Revision, wanted func(*Revision) bool) *Revision {
	if i := slices.IndexFunc(versions, wanted); i >= 0 {
		return versions[i]
	}
	return nil
}

// Mark returns the latest version of a release whose versions the depot has.
func (r *Release) Mark() wire.ReleaseMark { return r.latest().Mark() }

func (r *Release) exists() bool { return r.latest() != nil && !r.latest().removes() }

func (r *Release) first() int64 {
	if r.latest() == nil {
		return 0
	}
	return r.latest().First
}

func (r *Release) revision(number int64) *Revision {
	i, found := slices.BinarySearchFunc(r.revisions, number, func(v *Revision, number int64) int { return cmp.Compare(number, v.Number) })
	if !found {
		return nil
	}
	return r.revisions[i]
}

// objectsOf returns the objects with this kind and number. The number 0 matches all.
func (r *Release) objectsOf(kind string, number int64) (list []object) {
	for _, o := range r.objects {
		if o.kind == kind && (number == 0 || o.number == number) {
			list = append(list, o)
		}
	}
	return list
}

func (r *Release) trustOf(fingerprint string) trust { return r.rights.trustOf(fingerprint, r.Name) }

// addRevision adds a document if its signer had the right to write it. If two documents have the same number, the more
// trusted author wins, as after fleet release keep.
func (r *Release) addRevision(s signedDoc[versionDoc]) {
	v := &Revision{versionDoc: s.doc, signer: s.signer}
	if mark := v.Mark(); mark.Check() != nil || !r.rights.admits(s.signer, r.Name, kindVersion) {
		return
	}
	if !r.rights.wasFull(s.signer) {
		if v.removes() || v.Promotes != 0 || v.NewEntries {
			return
		}
		v.memberFields = memberFields{}
	}
	v.NoOrders = v.NoOrders && v.Promotes != 0
	v.selects = r.withinReach(v, func(*machine) bool { return true })
	i, found := slices.BinarySearchFunc(r.revisions, v, func(x, y *Revision) int { return cmp.Compare(y.Number, x.Number) })
	switch {
	case !found:
		r.revisions = slices.Insert(r.revisions, i, v)
	case r.trustOf(v.author()) > r.trustOf(r.revisions[i].author()):
		r.revisions[i] = v
	}
}

// dropFalseRemovals ignores a removal that a narrowed key may have written after it lost that right. A real removal deletes
// all earlier revisions, so it is always the oldest revision.
func (r *Release) dropFalseRemovals() {
	if len(r.revisions) == 0 {
		return
	}
	oldest := r.revisions[len(r.revisions)-1]
	r.revisions = slices.DeleteFunc(r.revisions, func(v *Revision) bool { return v.removes() && v != oldest && r.rights.wasNarrowed(v.signer) })
}

// addVerdict keeps the latest verdict of a member, and the latest verdict of the version's own job.
func (r *Release) addVerdict(s signedDoc[verdictDoc]) {
	v := r.revision(s.doc.Number)
	if v == nil || !slices.Contains([]string{Good, Failed, Cancelled}, s.doc.State) {
		return
	}
	replaces := func(old *signedVerdict) bool {
		return old == nil || cmp.Or(s.doc.At.Compare(old.doc.At), cmp.Compare(r.trustOf(s.signer), r.trustOf(old.signer))) > 0
	}
	byMember := r.rights.wasFull(s.signer)
	switch {
	case byMember && replaces(v.verdict):
		v.verdict = new(signedVerdict(s))
	case !byMember && s.signer == v.signer && replaces(v.claim):
		v.claim = new(signedVerdict(s))
	}
}

// nextNumber returns the number for a new version. It is the present time, unless a clock was ahead.
func (r *Release) nextNumber(now time.Time) int64 {
	number := max(now.UnixMilli(), r.head()+1)
	if len(r.gaps) > 0 {
		number = max(number, r.gaps[0].number+1)
	}
	for _, index := range r.indexes { // an index would excuse the loss of a revision with a lower number
		number = max(number, index.Number+1)
	}
	return number
}

// machineNamed returns nil if the team has no such machine.
func (r *Release) machineNamed(name string) *machine {
	if i := slices.IndexFunc(r.machines, func(m *machine) bool { return m.Name == name }); i >= 0 {
		return r.machines[i]
	}
	return nil
}
