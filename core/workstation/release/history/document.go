package history

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// ShelfPrefix is the prefix of the name of every release object in the depot.
const ShelfPrefix = depot.ShelfReleasesPrefix

// Kinds of objects.
const (
	KindVersion = "version"
	KindVerdict = "verdict"
	KindEntries = "entries"
	KindCopies  = "copies"
	KindFiles   = "files"
	KindIndex   = "index"
)

// Object is the parsed name of a release object in the depot. The fields come from the name alone, so they are not
// verified.
type Object struct {
	Name           string
	Release        string
	Kind           string
	RevisionNumber int64
	SignerTag      string // see SignerTag; empty for KindFiles
}

// ParseObject parses the name of an object in the depot. It reports an unknown form as invalid instead of failing, so
// that a newer fleet can add other names.
func ParseObject(name string) (o Object, valid bool) {
	rest, below := strings.CutPrefix(name, ShelfPrefix)
	release, file, _ := strings.Cut(rest, "/")
	parts := strings.Split(file, ".")
	if !below || len(parts) < 3 || wire.CheckReleaseName(release) != nil {
		return o, false
	}

	number, err := strconv.ParseInt(parts[1], 10, 64)
	o = Object{Name: name, Release: release, Kind: parts[0], RevisionNumber: number}
	if o.Kind != KindFiles {
		o.SignerTag = parts[2]
	}

	return o, err == nil && number > 0
}

// SignerTag returns the short hash of a key's fingerprint that identifies the signer in a document's name.
func SignerTag(fingerprint string) string {
	sum := sha256.Sum256([]byte(fingerprint))
	return hex.EncodeToString(sum[:8])
}

// FilesObjectPrefix returns the common prefix of the depot objects that hold a version's files, which are stored in pieces.
func FilesObjectPrefix(release string, number int64) string {
	return fmt.Sprintf("%s%s/%s.%d.", ShelfPrefix, release, KindFiles, number)
}

// Header starts every document. It repeats the parts of the document's name under the signature, so that the depot
// cannot pass one document off as another.
type Header struct {
	Kind    string          `json:"kind"` // with KindPrefix
	Team    teamlist.Digest `json:"team"`
	Release string          `json:"release"`
	Number  int64           `json:"number"`
}

// KindPrefix precedes the kind in a Header. Files in the team directory are signed in the same SSH namespace, so the
// prefix prevents one from being mistaken for the other.
const KindPrefix = "release-"

// DocHeader returns the header of any document.
func (h Header) DocHeader() Header { return h }

// ObjectOf returns the depot object that stores a signed document with this header.
func (h Header) ObjectOf(file teamlist.SignedFile, signer string) Object {
	o := Object{Release: h.Release, Kind: strings.TrimPrefix(h.Kind, KindPrefix), RevisionNumber: h.Number, SignerTag: SignerTag(signer)}
	o.Name = fmt.Sprintf("%s%s/%s.%d.%s.%s", ShelfPrefix, o.Release, o.Kind, o.RevisionNumber, o.SignerTag, file.TextDigest().Short())
	return o
}

// VersionDoc is a revision as the depot stores it. Body is encrypted with the team key, which jobs do not have, so
// everything that a job needs is in the other fields, in plain text.
type VersionDoc struct {
	Header
	Version string `json:"version"` // empty if the release is removed
	// FirstVersionNumber is the number of the release's first version. fleet processes releases in that order, the oldest first.
	FirstVersionNumber int64 `json:"first"`
	// BatchSubmitter is the user who owns the version's batch at the plane. CanaryCount is how many machines must succeed before
	// the version is good.
	BatchSubmitter string `json:"submitter"`
	CanaryCount    int    `json:"canary"`
	// FilesRevision is the revision number under which the version's files are stored, or 0 if it has none. A rollback reuses
	// the files of an earlier revision.
	FilesRevision int64 `json:"files,omitempty"`
	EntrySetID
	// ContentDigest lets fleet recognize that a user is publishing the same version again. It is an orderspec.SlowDigest,
	// because the body may hold secrets that a fast hash would let an attacker guess.
	ContentDigest []byte `json:"digest"`
	SealedBody    []byte `json:"body"`
	// DigestWithoutWindow is Digest computed without the --window, and is set only if the version has one. It allows
	// publishing the same version to other machines with a different window.
	DigestWithoutWindow []byte `json:"digest_without_window,omitempty"`
	// OwnFilesSealedForJobs is a copy of Body.Files, encrypted for the job that uploaded the files and for jobs with
	// --allow-patches. Those jobs cannot read Body, but need these files to make a patch for their next version.
	OwnFilesSealedForJobs []byte `json:"own_files,omitempty"`

	// MaxFailed is the version's --max-failed: how many failures make it count as failed even after its canaries
	// succeeded. 0 means no limit.
	MaxFailed int `json:"max_failed,omitempty"`
	// LastGoodNumber is the number of the latest good revision at the time of signing, or 0.
	LastGoodNumber int64 `json:"last_good,omitempty"`
	// EndedRevisions lists the numbers of the recent revisions that had failed or been cancelled when this one was signed.
	// Without it, the depot could make a bad version look good again by hiding the verdict that says so.
	EndedRevisions []int64 `json:"ended,omitempty"`
	// EntryPartsCount is how many documents of per-machine files were stored with this revision, so that a reader notices if
	// one is missing.
	EntryPartsCount int `json:"entry_parts,omitempty"`
	// FilesGuarded means that a limited key supplied the version's files, and that an administrator has since become its
	// author. The orders still set wire.Order.GuardFiles, so that machines keep those files from changing how the
	// scripts run. Otherwise adopting a job's version would let the job's files run code that its key does not allow.
	FilesGuarded bool `json:"guarded,omitempty"`

	// UsesRings is set if the team was upgraded when the revision was signed, and then PreviousNumber and ScopeDigest are
	// set too. With rings, a version affects only the machines that it selects, so one site can stay on v1 while another
	// runs v2. Without rings, a good version replaces all earlier ones, and the machines that it does not select leave the
	// release.
	UsesRings bool `json:"rings,omitempty"`
	// PreviousNumber is the number of the revision before this one, or 0.
	PreviousNumber int64 `json:"previous,omitempty"`
	// ScopeDigest is an orderspec.SlowDigest of the selection, which Digest then omits. A job cannot read selections, but it
	// can compare scopes to tell whether two versions are for the same ring.
	ScopeDigest []byte `json:"scope,omitempty"`
	// HotfixReplacesRevisions lists the revisions that frozen machines had before this hotfix. Its only purpose is to keep
	// their files from being pruned, so that those machines can be rolled back.
	HotfixReplacesRevisions []int64 `json:"replaces,omitempty"`
	// DeferredFrozenIDs has the IDs of the selected machines that got no order because they were frozen.
	DeferredFrozenIDs []string `json:"deferred,omitempty"`
	// FreezeOverridesMachineIDs lists the IDs of the frozen machines that got an order anyway, because the user selected
	// them by name.
	FreezeOverridesMachineIDs []string `json:"overrides,omitempty"`

	FullMemberFields
}

// FullMemberFields are the parts of a VersionDoc that only a full member may set. fleet ignores them in a job's document.
type FullMemberFields struct {
	// TakesBackNumber is the number of the good version that this rollback moves machines away from, or 0.
	TakesBackNumber int64 `json:"takes_back,omitempty"`
	// AbortsNumber is the number of the revision whose unfinished or failed rollout this rollback stops, or 0. Such a
	// rollback normally selects only the machines that need an order: mainly those that may have started installing that
	// revision, or that lack the version to return to. See planner.MachinesToRollBack and planner.Rollback.LimitedTo.
	AbortsNumber int64 `json:"aborts,omitempty"`
	// MarkedAsRollback is set by fleet release back. Older programs set only the two fields above, and not always.
	MarkedAsRollback bool `json:"rollback,omitempty"`
	// AuthorFingerprint is the key that wrote the version's command, if that is not the signer. For example, when a member rolls
	// back to a job's version, the job stays the author, and its limits still apply.
	AuthorFingerprint string `json:"author,omitempty"`
	// ReachLimitingAuthorKey is the key that originally wrote the version's command, if an administrator has since become
	// the author with fleet release keep. If that key was restricted to some machines with --on, the version stays
	// restricted to them.
	ReachLimitingAuthorKey string `json:"reach,omitempty"`
	// KeepsOnlySelected is set by --only: once the version is good, machines that it does not select leave the release.
	KeepsOnlySelected bool `json:"only,omitempty"`
	// AcceptedLostNumbers lists the revisions that were missing from the depot when the signer published this one with
	// --accept-gap.
	AcceptedLostNumbers []int64 `json:"lost,omitempty"`
	// PromotesNumber is set in a promotion. It is the number of the version that this revision extends to more machines.
	PromotesNumber int64 `json:"promotes,omitempty"`
	// PromotedWithNoOrders means that the promotion created no orders, because no machine needed one. It is therefore good
	// immediately.
	PromotedWithNoOrders bool `json:"no_orders,omitempty"`
	// OnlyNewEntries means that this revision is not a version. It only replaces the per-machine files of the machines that
	// it selects.
	OnlyNewEntries bool `json:"new_entries,omitempty"`
	// CopiedFromSet is set with OnlyNewEntries if the per-machine files are not new secrets, but existing ones that were
	// copied for machines whose name or labels changed. It is the number of the set that holds the originals.
	CopiedFromSet int64 `json:"copied_from,omitempty"`
	// OwnEntryFromSet is set with OnlyNewEntries. It saves, by machine ID, the result of Release.OldestAllowedNamedSet from
	// before this revision. That result depends on the set number that the machine reports, which changes once the machine
	// installs these files.
	OwnEntryFromSet map[string]int64 `json:"own_from,omitempty"`
}

// EntrySetID identifies a version's set: the per-machine files that were published together with one --each. Later versions
// can inherit the same set. It is the zero value if the version has no per-machine files.
type EntrySetID struct {
	EntriesRevision int64      `json:"entries,omitempty"` // the number of the revision that created the set
	EachName        wire.Exact `json:"each_name,omitempty"`
	// EntriesSignedBy is the key that created the set. Full members may add files to it, but no other limited key may.
	EntriesSignedBy string `json:"entries_by,omitempty"`
}

// Body is the part of a version that is encrypted with the team key: what to run, and on which machines.
type Body struct {
	Work       orderspec.Work        `json:"work"`
	Env        map[string]wire.Exact `json:"env,omitempty"`
	Input      []byte                `json:"input,omitempty"`
	Pacing     wire.Pacing           `json:"pacing"`
	Machines   Selection             `json:"machines"`
	Files      *depot.ShelfArchive   `json:"files,omitempty"`
	FirstPatch *depot.ShelfPatch     `json:"patch,omitempty"`
	// MorePatches holds any patches after the first. They are a separate field because older versions of fleet read
	// only FirstPatch.
	MorePatches []*depot.ShelfPatch `json:"more_patches,omitempty"`
	// MachineIDsByName maps each name in Machines to the ID that it had at signing, so that the version follows a machine
	// that is renamed. Older programs ignore it.
	MachineIDsByName map[string]string `json:"machine_ids,omitempty"`
	// HasOnlyPlainEnv means that no variable came from --env-file. Older programs never set it, so fleet treats their
	// variables as secrets.
	HasOnlyPlainEnv bool `json:"plain_env,omitempty"`
}

// Patches returns the patches in the order in which a machine tries them.
func (b *Body) Patches() []*depot.ShelfPatch {
	return slices.DeleteFunc(append([]*depot.ShelfPatch{b.FirstPatch}, b.MorePatches...), func(p *depot.ShelfPatch) bool { return p == nil })
}

// HasSecretEnv reports whether the variables may be secrets.
func (b *Body) HasSecretEnv() bool { return len(b.Env) > 0 && !b.HasOnlyPlainEnv }

// Format implements fmt.Formatter, so that the values cannot be printed by mistake.
func (Body) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[release]") }

// VerdictDoc records the state of a version or promotion.
type VerdictDoc struct {
	Header
	State      string    `json:"state"` // Good, Failed or Cancelled
	BatchRound int       `json:"round"` // of the batch
	SignedAt   time.Time `json:"at"`
	// DecidedGoodByMember means that a member declared the version good with fleet release keep, regardless of how this round of
	// its batch ended.
	DecidedGoodByMember bool `json:"decided,omitempty"`
	// AbortedByRollback means that a member stopped the version's rollout with fleet release back.
	AbortedByRollback bool `json:"aborted,omitempty"`
	// Results holds the machines' signed results. fleet believes a job's verdict only if these results support it.
	Results []SignedResult `json:"results,omitempty"`
}

// SignedResult is the result of an order, with its machine's signature.
type SignedResult struct {
	Machine  string           `json:"machine"`
	Order    string           `json:"order"`
	ExitCode int              `json:"exit"`
	Proof    wire.ResultProof `json:"proof"`
}

// IndexDoc tells readers that revisions are missing on purpose, so that they do not report gaps. It covers the numbers
// from CoversFrom up to its own number, except those in KeptRevisions, which must still exist.
type IndexDoc struct {
	Header
	KeptRevisions []int64 `json:"kept"`
	CoversFrom    int64   `json:"from,omitempty"` // the lowest number that the index covers
	// AcceptedLostRanges lists the covered numbers that were not pruned but lost by the depot, and whose loss a member accepted.
	AcceptedLostRanges []RevisionRange `json:"lost,omitempty"`
}

// Entry is a per-machine file: the file or directory that one machine gets from --each.
type Entry struct {
	Archive      []byte `json:"archive"`
	RandomDigest string `json:"digest"` // random instead of a hash, because jobs see it and could use a hash to guess the secret
}

// EntriesDoc holds part of a set of per-machine files, encrypted with the team key.
type EntriesDoc struct {
	Header
	At            time.Time `json:"at"`     // if two documents hold a file with the same name, the earlier one wins
	SealedEntries []byte    `json:"sealed"` // a map[string]Entry, by the name of the machine, or by KEY=VALUE
}

// CopiesDoc holds copies of per-machine files from one set, each encrypted for its machine.
type CopiesDoc struct {
	Header
	At                time.Time                       `json:"at"`
	SealedCopiesByTag map[string]*wire.PerMachineFile `json:"copies"` // see copyTag
}

// Document is any of the stored formats.
type Document interface {
	Header | VersionDoc | VerdictDoc | EntriesDoc | CopiesDoc | IndexDoc
	DocHeader() Header
}

// SignedDoc is a document with a valid signature. The signer's rights are not checked yet.
type SignedDoc[T Document] struct {
	Doc    T
	Signer string // a fingerprint
}

// PatchMarker marks an object as a piece of a patch, and follows FilesObjectPrefix in its name. Patches are stored as
// KindFiles so that older programs, which do not know them, still prune them.
const PatchMarker = "patch-"

func (o Object) isPatch() bool {
	return o.Kind == KindFiles && strings.HasPrefix(o.Name, FilesObjectPrefix(o.Release, o.RevisionNumber)+PatchMarker)
}

// PromotionFields returns the fields of a body that a promotion stores: its machines, pacing, timing and patches.
// Everything else comes from the promoted version.
func (b Body) PromotionFields() Body {
	return Body{Machines: b.Machines, MachineIDsByName: b.MachineIDsByName, Pacing: b.Pacing, FirstPatch: b.FirstPatch, MorePatches: b.MorePatches,
		Work: orderspec.Work{Window: b.Work.Window, NotBefore: b.Work.NotBefore}}
}

// Digest returns the value for VersionDoc.ContentDigest, which tells whether two publications of a version have the same
// content. It covers the command, files, variables and daily window, but not the pacing or the start and expiry times.
// It covers the selection only if v was published without rings.
func (b Body) Digest(v *Revision) ([]byte, error) {
	if v.UsesRings {
		b.Machines = Selection{}
	}

	b.Pacing, b.Files = wire.Pacing{}, nil
	b.FirstPatch, b.MorePatches = nil, nil
	b.HasOnlyPlainEnv = false
	b.MachineIDsByName = nil
	b.Work.Release, b.Work.EachName = nil, ""
	b.Work.GuardFiles = false
	b.Work.NotBefore = time.Time{}
	b.Work.ValidUntil = time.Time{}
	b.Work.Lifetime = 0
	text, err := json.Marshal(b)
	return orderspec.SlowDigest(strconv.AppendInt([]byte("fleet release "), v.Number, 10), text), err
}

// WithoutWindow returns a copy that may start at any time of day.
func (b Body) WithoutWindow() Body {
	b.Work.Window = ""
	return b
}
