package history

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
)

// Release is everything that a command has read about one release. It is plain data: its methods do no I/O.
type Release struct {
	Name                       string
	Revisions                  []*Revision // the latest first
	Indexes                    []IndexDoc
	AuthorizedObjects          []Object // from keys that have had the right to write them
	UnauthorizedObjects        []Object // from all other keys
	Gaps                       []Gap    // the latest first
	VersionsAbandonedUnhealthy []int64  // see wire.ReleaseReport
	Rights                     Rights
	TeamMachines               []*Machine // all of the team, sorted by name
	// SuccessorNameByID maps the ID of each machine that was deleted, or that the plane does not list, to the name that now stands
	// for it: its replacement's name, or else its own last name. See renames.go.
	SuccessorNameByID map[string]string
	// PredecessorReleasesByID is set if this command just deleted a machine and installed a new one in its place. It maps the new
	// machine's ID to the versions that the old one had.
	PredecessorReleasesByID map[string][]wire.MachineRelease
}

// Revision is one signed change to a release: a version, a promotion, new per-machine files, or the release's removal.
//
// A version is what users see, such as app=v2, and it can have several revisions. Publishing v2, promoting it to more
// machines, and later rolling back to it are three revisions, each with its own number and batch. A promotion shares
// the command and the Mark of the version that it promotes. A rollback gets a new Mark, because machines refuse a lower
// number than they have.
type Revision struct {
	VersionDoc
	VersionStatus
	Signer          string
	MemberVerdict   *SignedVerdict      // the latest verdict of a full member, or nil
	JobVerdict      *SignedVerdict      // the latest verdict of the job that published the version, or nil
	PromotedVersion *Revision           // the version that a promotion promotes, or nil
	Selects         func(*Machine) bool // if the body is unreadable, true for every machine that the author has access to

	OpenedBody      *Body // the decrypted body; nil if it is unreadable
	UnreadableErr   error // why OpenedBody is nil
	AuthorRightsErr error // why its author could not sign its orders today; CheckNotHeld has the other causes

	NameClashes            []NameClash // see ResolveNameClashes
	selectionBeforeRenames Selection   // before any renames
}

// Mark returns the release, version and number that identify this revision to machines. For a promotion, the number is
// that of the promoted version.
func (r *Revision) Mark() wire.ReleaseMark {
	return wire.ReleaseMark{Name: r.Release, Version: r.Version, Number: cmp.Or(r.PromotesNumber, r.Number)}
}

// AuthorKey returns the fingerprint of the key whose limits apply to the revision's command.
func (r *Revision) AuthorKey() string {
	if r.PromotedVersion != nil {
		return r.PromotedVersion.AuthorKey()
	}
	return cmp.Or(r.AuthorFingerprint, r.Signer)
}

// OriginalAuthorKey returns the fingerprint of the key that first wrote the revision's command. Unlike AuthorKey, it does not
// change when an administrator adopts the revision.
func (r *Revision) OriginalAuthorKey() string {
	if r.PromotedVersion != nil {
		return r.PromotedVersion.OriginalAuthorKey()
	}
	return cmp.Or(r.ReachLimitingAuthorKey, r.AuthorKey())
}

// IsRemoval reports whether the revision removes its release.
func (r *Revision) IsRemoval() bool { return r.Version == "" }

// BatchID returns the ID of the batch that publishes the version.
func (r *Revision) BatchID() string {
	version := strings.ReplaceAll(cmp.Or(r.Version, "removed"), "+", "_")
	return fmt.Sprintf("%s-%.16s-%s", r.Release, version, strconv.FormatInt(r.Number, 36))
}

// LatestVersionChange returns the last version, promotion or removal. It returns nil if the depot has none.
func (r *Release) LatestVersionChange() *Revision {
	return Find(r.Revisions, func(v *Revision) bool { return !v.OnlyNewEntries })
}

// LastNumber returns the number of the last revision, or 0.
func (r *Release) LastNumber() int64 {
	if len(r.Revisions) == 0 {
		return 0
	}
	return r.Revisions[0].Number
}

// Find returns the first revision for which wanted() returns true, or nil.
func Find(versions []*Revision, wanted func(*Revision) bool) *Revision {
	if i := slices.IndexFunc(versions, wanted); i >= 0 {
		return versions[i]
	}
	return nil
}

// LatestMark returns the Mark of the latest version. LatestVersionChange() must not be nil.
func (r *Release) LatestMark() wire.ReleaseMark { return r.LatestVersionChange().Mark() }

// Exists reports whether the release has a version, and is not removed.
func (r *Release) Exists() bool {
	return r.LatestVersionChange() != nil && !r.LatestVersionChange().IsRemoval()
}

// FirstVersionNumber returns VersionDoc.FirstVersionNumber, or 0.
func (r *Release) FirstVersionNumber() int64 {
	if r.LatestVersionChange() == nil {
		return 0
	}
	return r.LatestVersionChange().FirstVersionNumber
}

// Revision returns the revision with this number, or nil.
func (r *Release) Revision(number int64) *Revision {
	i, found := slices.BinarySearchFunc(r.Revisions, number, func(v *Revision, number int64) int { return cmp.Compare(number, v.Number) })
	if !found {
		return nil
	}
	return r.Revisions[i]
}

// ObjectsOf returns the objects with this kind and number. The number 0 matches all.
func (r *Release) ObjectsOf(kind string, number int64) (list []Object) {
	for _, o := range r.AuthorizedObjects {
		if o.Kind == kind && (number == 0 || o.RevisionNumber == number) {
			list = append(list, o)
		}
	}
	return list
}

// TrustOf returns what a key may do with the release today.
func (r *Release) TrustOf(fingerprint string) Trust { return r.Rights.trustOf(fingerprint, r.Name) }

// AddRevision adds a revision, unless its signer never had the right to write it. Two documents can have the same
// number, because fleet release keep signs a revision again without renumbering it. The document with the more trusted
// author then wins.
func (r *Release) AddRevision(s SignedDoc[VersionDoc]) {
	v := &Revision{VersionDoc: s.Doc, Signer: s.Signer}
	if mark := v.Mark(); mark.Check() != nil || !r.Rights.couldEverWrite(s.Signer, r.Name, KindVersion) {
		return
	}

	if !r.Rights.HadFullAccess(s.Signer) {
		if v.IsRemoval() || v.PromotesNumber != 0 || v.OnlyNewEntries {
			return
		}
		v.FullMemberFields = FullMemberFields{}
	}

	v.PromotedWithNoOrders = v.PromotedWithNoOrders && v.PromotesNumber != 0
	v.Selects = r.LimitToAuthorAccess(v, func(*Machine) bool { return true })
	i, found := slices.BinarySearchFunc(r.Revisions, v, func(x, y *Revision) int { return cmp.Compare(y.Number, x.Number) })
	switch {
	case !found:
		r.Revisions = slices.Insert(r.Revisions, i, v)
	case r.TrustOf(v.AuthorKey()) > r.TrustOf(r.Revisions[i].AuthorKey()):
		r.Revisions[i] = v
	}
}

// DropForgedRemovals drops removals of the release that may be forged. Only a full member may remove a release, but a
// key that was full and is now limited can still write a removal and backdate it. A real removal deletes all earlier
// revisions. So a removal from such a key is believed only if no earlier revision exists.
func (r *Release) DropForgedRemovals() {
	if len(r.Revisions) == 0 {
		return
	}
	oldest := r.Revisions[len(r.Revisions)-1]
	r.Revisions = slices.DeleteFunc(r.Revisions, func(v *Revision) bool { return v.IsRemoval() && v != oldest && r.Rights.WasDemoted(v.Signer) })
}

// AddVerdict attaches a verdict to its revision. Each revision keeps only the latest verdict from a member, and the
// latest from the job that published it.
func (r *Release) AddVerdict(s SignedDoc[VerdictDoc]) {
	v := r.Revision(s.Doc.Number)
	if v == nil || !slices.Contains([]string{Good, Failed, Cancelled}, s.Doc.State) {
		return
	}

	replaces := func(old *SignedVerdict) bool {
		return old == nil || cmp.Or(s.Doc.SignedAt.Compare(old.Doc.SignedAt), cmp.Compare(r.TrustOf(s.Signer), r.TrustOf(old.Signer))) > 0
	}

	byMember := r.Rights.HadFullAccess(s.Signer)
	switch {
	case byMember && replaces(v.MemberVerdict):
		v.MemberVerdict = new(SignedVerdict(s))
	case !byMember && s.Signer == v.Signer && replaces(v.JobVerdict):
		v.JobVerdict = new(SignedVerdict(s))
	}
}

// NextNumber returns the number for a new revision: the current time in milliseconds, or more if an existing number is
// higher because someone's clock was ahead.
func (r *Release) NextNumber(now time.Time) int64 {
	number := max(now.UnixMilli(), r.LastNumber()+1)
	if len(r.Gaps) > 0 {
		number = max(number, r.Gaps[0].RevisionNumber+1)
	}
	for _, index := range r.Indexes { // an index covers all lower numbers, so the loss of such a revision would go unnoticed
		number = max(number, index.Number+1)
	}
	return number
}

// IsAbortingRollbackTo reports whether r is a rollback that put machines back on the same version as "other". r must have aborted a
// rollout (see FullMemberFields.AbortsNumber), and its own state must be Good.
//
// For example, v2 fails on a canary, and fleet release back publishes v1 again for just that machine. The rollback is a
// new revision with its own number. So the canary and the other machines report different numbers, although all run v1.
func (r *Revision) IsAbortingRollbackTo(other *Revision) bool {
	return r.AbortsNumber != 0 && IsGood(r) && r.Version == other.Version
}

// CheckExists returns an error if the team has no such release. A release with a gap passes, because its versions may
// only be lost.
func (r *Release) CheckExists() error {
	if r.Exists() || !r.HasNoBlockingGap() {
		return nil
	}
	return fault.New(fault.NotFound, wire.CodeNotFound, "the team has no release %s", r.Name).WithSteps(remedy.Inspect("to list the releases", "release", "ls"))
}

// OrderLifetime is how long a release's orders wait for their machines, unless --expires is given. If the depot is an S3
// bucket, orders with files expire sooner.
const OrderLifetime = wire.MaxOrderLifetime

// ErrNoVersion returns the error for a version name that the release does not have.
func (r *Release) ErrNoVersion(version string) error {
	return fault.New(fault.NotFound, wire.CodeNotFound, "%s has no version %q", r.Name, version).WithSteps(remedy.Inspect("", "release", "ls", r.Name))
}

// LatestVersionNamed returns the latest version with this name since the release was last removed, or nil.
func (r *Release) LatestVersionNamed(name string) *Revision {
	return Find(r.VersionsAndPromotions(), func(v *Revision) bool { return v.Version == name && v.PromotesNumber == 0 })
}

// AddObjects picks this release's objects from a listing of the depot. Those whose signers never had the right to write
// them go to UnauthorizedObjects.
func (r *Release) AddObjects(all []Object) {
	for _, o := range all {
		switch {
		case o.Release != r.Name:
		case o.Kind == KindFiles || r.Rights.couldEverWrite(r.Rights.ClaimedSignerOf(o), r.Name, o.Kind):
			r.AuthorizedObjects = append(r.AuthorizedObjects, o)
		default:
			r.UnauthorizedObjects = append(r.UnauthorizedObjects, o)
		}
	}
}

// BatchName names the batch that publishes the revision.
func (r *Revision) BatchName() wire.BatchName {
	return wire.BatchName{Submitter: r.BatchSubmitter, ID: r.BatchID()}
}

// RevisionOf returns the readable version or promotion that an order installs, or nil.
func (r *Release) RevisionOf(o wire.OrderRecord) *Revision {
	return Find(r.Revisions, func(v *Revision) bool {
		return v.OpenedBody != nil && v.Mark() == *o.Release && strings.HasPrefix(o.Batch, v.BatchID())
	})
}

// ErrNoTeamKey means that this workstation or job does not have the team key, so it cannot decrypt the release.
var ErrNoTeamKey = errors.New("cannot read the release without the team's key")

// HasHealthCheck reports whether the version is readable and has --verify.
func (r *Revision) HasHealthCheck() bool {
	return r.OpenedBody != nil && r.OpenedBody.Work.Phases != nil && r.OpenedBody.Work.Phases.Verify != nil
}

// IsRollback reports whether fleet release back has published the revision.
func (r *Revision) IsRollback() bool {
	return r.MarkedAsRollback || r.TakesBackNumber != 0 || r.AbortsNumber != 0
}

// NewRevision returns the release's next revision, with a new number. The caller adds its team, submitter and scope,
// and stores it.
func (r *Release) NewRevision(version, signer string, work *Body, now time.Time) (v *Revision, err error) {
	v = &Revision{Signer: signer, OpenedBody: work}
	v.Header = Header{Kind: KindPrefix + KindVersion, Release: r.Name, Number: r.NextNumber(now)}
	v.Version = version

	v.FirstVersionNumber = v.Number
	if r.Exists() {
		v.FirstVersionNumber = r.FirstVersionNumber()
	}

	if good := r.LastGood(); good != nil {
		v.LastGoodNumber = good.Number
	}

	for _, earlier := range r.Revisions[:min(len(r.Revisions), KeptRevisions)] {
		if earlier.IsFailedOrCancelled() {
			v.EndedRevisions = append(v.EndedRevisions, earlier.Number)
		}
	}

	v.UsesRings = true
	v.PreviousNumber = r.LastNumber()

	v.MaxFailed = work.Pacing.MaxFailed
	work.Work.Release = new(v.Mark())
	work.MachineIDsByName = r.machineIDsByName(work.Machines)
	v.Selects, err = work.Machines.Matcher()
	return v, err
}
