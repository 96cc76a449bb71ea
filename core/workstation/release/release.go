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
	report wire.ReleaseMachine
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
func (m *machine) orderFor(v *Version) *wire.OrderRecord {
	return standing.OrderFor(m.report.Orders, v.Mark())
}

// lacks reports whether the machine has neither this version, nor a later one, nor an open order for it.
func (m *machine) lacks(v *Version) bool {
	return m.has(v.Release).Number < v.Number && !standing.IsOpen(m.orderFor(v))
}

// Release is all that was read about one name. It is plain data, and its methods read and write nothing.
type Release struct {
	Name     string
	versions []*Version // the latest first
	objects  []object   // all that the shelf has for it
	lost     lostVersion
	rights   rights
	machines []*machine // all of the team, sorted by name
}

// Version is one version of a release.
type Version struct {
	versionDoc
	judgement // empty for a stranger's version, unless that is the latest
	signer    string
	verdict   *signedDoc[verdictDoc] // the latest one, or nil

	body       *body // nil if it cannot be opened
	unreadable error // why body is nil
	forbidden  error // why its signer could not sign its orders today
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

func (r *Release) first() int64 {
	if r.latest() == nil {
		return 0
	}
	return r.latest().First
}

func (r *Release) version(number int64) *Version {
	if i := slices.IndexFunc(r.versions, func(v *Version) bool { return v.Number == number }); i >= 0 {
		return r.versions[i]
	}
	return nil
}

// objectsOf returns the names of one kind. A number other than 0 selects among them.
func (r *Release) objectsOf(kind string, number int64) (list []object) {
	for _, o := range r.objects {
		if o.kind == kind && (number == 0 || o.number == number) {
			list = append(list, o)
		}
	}
	return list
}

func (r *Release) trustOf(fingerprint string) trust { return r.rights.trustOf(fingerprint, r.Name) }

func (r *Release) isFromStranger(v *Version) bool { return r.trustOf(v.signer) == stranger }

// addVersion keeps one document for each number. An administrator's signature takes the place of an earlier one.
func (r *Release) addVersion(s signedDoc[versionDoc]) {
	v := &Version{versionDoc: s.doc, signer: s.signer}
	if mark := v.Mark(); mark.Check() != nil {
		return
	}
	i, found := slices.BinarySearchFunc(r.versions, v, func(x, y *Version) int { return cmp.Compare(y.Number, x.Number) })
	switch {
	case !found:
		r.versions = slices.Insert(r.versions, i, v)
	case r.trustOf(v.signer) > r.trustOf(r.versions[i].signer):
		r.versions[i] = v
	}
}

// addVerdict ignores a stranger's verdict, and that of a job about another key's version.
func (r *Release) addVerdict(s signedDoc[verdictDoc]) {
	v := r.version(s.doc.Number)
	trust := r.trustOf(s.signer)
	if v == nil || trust == stranger || trust == limited && s.signer != v.signer || !slices.Contains([]string{Good, Failed, Cancelled}, s.doc.State) {
		return
	}
	if v.verdict == nil || cmp.Or(s.doc.At.Compare(v.verdict.doc.At), cmp.Compare(trust, r.trustOf(v.verdict.signer))) > 0 {
		v.verdict = &s
	}
}

// nextNumber returns the number for a new version. It is the present time, unless a clock was ahead.
func (r *Release) nextNumber(now time.Time) int64 {
	number := max(now.UnixMilli(), r.lost.number+1)
	if r.latest() != nil {
		number = max(number, r.latest().Number+1)
	}
	return number
}
