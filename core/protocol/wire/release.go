package wire

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Limits of releases.
const (
	MaxReleases       = 32 // on one machine
	MaxReleaseName    = 24 // characters
	MaxReleaseVersion = 64 // characters
)

// Reasons why a machine refuses the order of a release.
const (
	OrderReleaseOlder = "release_older" // the machine has a higher number
	OrderReleaseAhead = "release_ahead" // the number is more than MaxOrderClockAhead in the future
	OrderReleasesFull = "releases_full" // the machine has MaxReleases other releases
)

// OrderEachUnreadable is the code with which a machine refuses an Order.Each that it cannot decrypt.
const OrderEachUnreadable = "each_unreadable"

// OrderWaitsLaterRelease is a value of OrderRecord.WaitsFor: the order is kept in case that of a later version does not succeed.
const OrderWaitsLaterRelease = "later_release"

// OrderWaitsEarlierRelease is a value of OrderRecord.WaitsFor: the machine first installs an earlier release, whose time
// has not come.
const OrderWaitsEarlierRelease = "earlier_release"

// ReleaseMark names one version of a release.
type ReleaseMark struct {
	Name string `json:"name"` // the release's name
	// Version is what people call it. It is empty if the release is removed.
	Version string `json:"version"`
	// Number is the time at which the version was signed, in milliseconds since 1970. Only it orders versions.
	Number int64 `json:"number"`
}

// IsRemoval reports whether the mark ends its release.
func (r ReleaseMark) IsRemoval() bool { return r.Version == "" }

// SignedAt returns when the version was signed.
func (r ReleaseMark) SignedAt() time.Time { return time.UnixMilli(r.Number) }

// String returns NAME=VERSION.
func (r ReleaseMark) String() string { return r.Name + "=" + r.Version }

var (
	errReleaseName    = errors.New("a release name must have 1 to 24 characters from a-z, 0-9, '_' and '-', and begin with a letter")
	errReleaseVersion = errors.New("a version must have 1 to 64 characters from A-Z, a-z, 0-9, '.', '_', '+' and '-', and begin with a letter or digit")
	errReleaseNumber  = errors.New("invalid release number")
)

// CheckReleaseName returns an error unless a release can have this name.
func CheckReleaseName(name string) error {
	if name == "" || len(name) > MaxReleaseName || name[0] < 'a' || name[0] > 'z' {
		return errReleaseName
	}
	for _, c := range []byte(name) {
		lowerOrDigit := (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9')
		if !lowerOrDigit && c != '_' && c != '-' {
			return errReleaseName
		}
	}
	return nil
}

// CheckReleaseVersion returns an error unless a version can have this name.
func CheckReleaseVersion(version string) error {
	if version == "" || len(version) > MaxReleaseVersion || !isAlnum(version[0]) {
		return errReleaseVersion
	}
	for _, c := range []byte(version) {
		if !isAlnum(c) && strings.IndexByte("._+-", c) < 0 {
			return errReleaseVersion
		}
	}
	return nil
}

// Check returns an error unless every field is valid. r may be nil.
func (r *ReleaseMark) Check() error {
	if r == nil {
		return nil
	}
	if r.Number <= 0 || r.Number >= 1e15 {
		return errReleaseNumber
	}
	if err := CheckReleaseName(r.Name); err != nil || r.IsRemoval() {
		return err
	}
	return CheckReleaseVersion(r.Version)
}

// MachineRelease is the version of a release whose order has last succeeded on a machine.
type MachineRelease struct {
	ReleaseMark
	// Unhealthy means that the version's --verify script fails now.
	Unhealthy bool `json:"unhealthy,omitempty"`
	// HealthCheckStopped means that the machine no longer runs that script, because the key that wrote it has ended.
	HealthCheckStopped bool `json:"check_stopped,omitempty"`
	// CheckUnboundToAuthor means that an agent without FeatureAuthors has stored the check, so that it may outlast its key.
	CheckUnboundToAuthor bool `json:"check_unbound,omitempty"`
	// EachEntryNumber is the highest number of a per-machine file that the machine has installed.
	EachEntryNumber int64 `json:"entry,omitempty"`
}

// Release returns the machine's version of a release. Its fields are empty if the machine has none.
func (m *Machine) Release(name string) MachineRelease {
	for _, r := range m.Releases {
		if r.Name == name {
			return r
		}
	}
	return MachineRelease{}
}

// ParseReleaseConditions reads conditions on a machine's versions, one on each line: NAME=VERSION, NAME!=VERSION, or NAME
// for any version. A machine that lacks the release has the empty version.
func ParseReleaseConditions(lines string) (conditions Selector, err error) {
	if lines == "" {
		return nil, nil
	}

	for line := range strings.SplitSeq(lines, "\n") {
		name, version, compares := strings.Cut(line, "=")
		not := true
		if compares {
			name, not = strings.CutSuffix(name, "!")
		}
		if CheckReleaseName(name) != nil || (version != "" && CheckReleaseVersion(version) != nil) {
			return nil, fmt.Errorf("%.100q is not a condition of the form NAME, NAME=VERSION or NAME!=VERSION", line)
		}
		conditions = append(conditions, SelectorTerm{Key: name, Value: version, Negated: not})
	}

	return conditions, nil
}

// PerMachineFile is the file or directory that only this machine gets.
type PerMachineFile struct {
	Name Exact `json:"name"` // under which it arrives in $FLEET_FILES; one element of a path
	// Digest stands for the content when two submissions are compared. It reveals nothing about it.
	Digest string `json:"digest"`
	// SealedArchive is an archive of package filearchive whose only top entry is Name, encrypted with age for Order.Recipient. A
	// signer can therefore pass it on without being able to read it.
	SealedArchive []byte `json:"sealed"`
}

// MaxPerMachineFileBytes is the maximum size of PerMachineFile.SealedArchive, in bytes. It also counts for MaxOrderInput.
const MaxPerMachineFileBytes = 128 << 10

var (
	errPerMachineFileName = errors.New("the name of a per-machine file must be a single path element")
	errPerMachineFileSize = fmt.Errorf("a per-machine file is empty or larger than %d KiB", MaxPerMachineFileBytes>>10)
)

// SealedSize returns the size of the sealed entry in bytes. f may be nil.
func (f *PerMachineFile) SealedSize() int {
	if f == nil {
		return 0
	}
	return len(f.SealedArchive)
}

// StableContent returns the part that is the same for each sealing of the same entry. f may be nil.
func (f *PerMachineFile) StableContent() *PerMachineFile {
	if f == nil {
		return nil
	}
	return &PerMachineFile{Name: f.Name, Digest: f.Digest}
}

// check returns an error unless f is nil or valid.
func (f *PerMachineFile) check() error {
	const maxName, maxDigest = 255, 128
	switch {
	case f == nil:
		return nil
	case f.Name == "" || f.Name == "." || f.Name == "..":
		return errPerMachineFileName
	case len(f.Name) > maxName || strings.ContainsAny(string(f.Name), "/\x00"):
		return errPerMachineFileName
	case len(f.SealedArchive) == 0 || len(f.SealedArchive) > MaxPerMachineFileBytes:
		return errPerMachineFileSize
	case f.Digest == "" || len(f.Digest) > maxDigest:
		return errOrder
	}

	return nil
}

// Kinds of batches.
// These are the values of BatchAbout.Kind, FailedBatch.Kind and OrderRecord.Kind.
const (
	KindRun     = "run"
	KindRelease = "release"
	KindUpdate  = "update"  // of the agent
	KindSigners = "signers" // a change of signers, or a team's list
	KindUpkeep  = "upkeep"  // other work on the agent
	KindRelay   = "meeting"
)

// IsUpkeepKind reports whether the orders of a batch of this kind maintain the agent itself. See Order.IsAgentUpkeep.
func IsUpkeepKind(kind string) bool {
	return kind == KindUpdate || kind == KindSigners || kind == KindUpkeep
}

// BatchAbout says what a batch is for, so that people can tell batches apart. No machine gets it.
type BatchAbout struct {
	Kind string `json:"kind"` // what the batch is for
	// LabelSelector is the label selector that chose the machines. All means that every machine was chosen. If neither is set,
	// the machines were named. For a release, the three fields describe the release, also if the batch has fewer machines.
	LabelSelector string   `json:"selector,omitempty"`
	All           bool     `json:"all,omitempty"`
	MachineNames  []string `json:"names,omitempty"` // only for a release
	// Release is set for KindRelease. Every order of the batch then has this Order.Release.
	Release *ReleaseMark `json:"release,omitempty"`
	// IsCatchUp means that the version is good, and that this is not the batch that published it.
	IsCatchUp bool `json:"catches_up,omitempty"`
	// Ring is set for a release of an upgraded team.
	Ring *ReleaseRing `json:"ring,omitempty"`
}

// MaxAboutNames limits BatchAbout.MachineNames.
const MaxAboutNames = 10_000

// Check returns an error unless every field is within its limits. a may be nil. A kind need not be a known one.
func (a *BatchAbout) Check() error {
	const maxName = 255
	tooLong := func(name string) bool { return len(name) > maxName }
	switch {
	case a == nil:
		return nil
	case CheckName(a.Kind) != nil:
		return errors.New("invalid batch kind")
	case (a.Kind == KindRelease) != (a.Release != nil), a.IsCatchUp && a.Release == nil:
		return errors.New("a release batch must specify a release, and other batches must not")
	case len(a.LabelSelector) > maxSelector, len(a.MachineNames) > MaxAboutNames, slices.ContainsFunc(a.MachineNames, tooLong), !a.Ring.withinLimits(tooLong):
		return fmt.Errorf("the batch's selector is too long or lists more than %d machines", MaxAboutNames)
	}

	return a.Release.Check()
}

// Title says in a few words what the batch is. It is "" if a is nil.
func (a *BatchAbout) Title() string {
	switch {
	case a == nil:
		return ""
	case a.Release != nil && a.Release.IsRemoval():
		return "removal of " + a.Release.Name
	case a.Release != nil:
		return "release " + a.Release.String()
	case a.Kind == KindSigners:
		return "change of signers"
	}
	return a.Kind
}

// Title is the BatchAbout.Title of the order's batch.
func (o *OrderRecord) Title() string { return (&BatchAbout{Kind: o.Kind, Release: o.Release}).Title() }

// PathReleases says what the plane knows of releases (GET, answered with ReleaseReport).
const PathReleases = "/v1/releases"

// ReleaseReport answers GET /v1/releases. It is the plane's word.
type ReleaseReport struct {
	// Latest has the highest mark of each release, including removals. A mark counts if an owner or operator of the plane has
	// submitted it, and if a machine has confirmed it or one of its orders has not ended.
	Latest []ReleaseMark `json:"latest"`
	// GoodPromotions has the good promotions. Each has its own number in the place of that of its version.
	GoodPromotions []ReleaseMark `json:"promotions,omitempty"`
	// VersionsLeftFailing has, by release, the numbers of the versions that a machine gave up while their check was
	// failing, and that no machine has passed since.
	VersionsLeftFailing map[string][]int64 `json:"left_failing,omitempty"`
	// Machines has every machine, also those without a release.
	Machines []ReleaseMachine `json:"machines"`
}

// ReleaseMachine is the state of one machine's releases.
type ReleaseMachine struct {
	ID          string           `json:"id"`
	Name        string           `json:"name"`
	Presence    string           `json:"presence"`
	HasReleases []MachineRelease `json:"has,omitempty"`
	// FormerReleases is the machine's CheckBody.FormerReleases.
	FormerReleases []MachineRelease `json:"former,omitempty"`
	// FormerMachineID is the machine's CheckBody.FormerMachineID. Older agents and planes omit it.
	FormerMachineID string `json:"former_id,omitempty"`
	// Orders has, for each version of a release that the machine does not have yet, its latest order. It omits replaced
	// orders, those up to one that has succeeded, and those of another person who may not cancel the machine's orders.
	Orders []OrderRecord `json:"orders,omitempty"`
	// RepeatInstallOrders is like Orders, for the numbers that the machine has.
	RepeatInstallOrders []OrderRecord `json:"repeats,omitempty"`
	// SupportsRings means that the agent has FeatureRings.
	SupportsRings bool `json:"rings,omitempty"`
	// AdmittedAt is the Unix epoch for a machine that was admitted again after a restore.
	AdmittedAt Time `json:"admitted_at,omitzero"`
	// Admission is set until a machine that was admitted in advance has joined.
	Admission *ReleaseAdmission `json:"admission,omitempty"`
}

// ReleaseAdmission is the part of an admission that decides about a machine's orders.
type ReleaseAdmission struct {
	ExpiresAt Time `json:"expires_at"`
	Expired   bool `json:"expired,omitempty"`
}
