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

// ShelfPrefix begins the names of all objects.
const ShelfPrefix = depot.ShelfReleases

// Kinds of objects.
const (
	KindVersion = "version"
	KindVerdict = "verdict"
	KindEntries = "entries"
	KindCopies  = "copies"
	KindFiles   = "files"
	KindIndex   = "index"
)

// Object is the name of an object on the shelf. Nothing has verified it.
type Object struct {
	Name    string
	Release string
	Kind    string
	Number  int64
	Signer  string // see SignerTag; empty for KindFiles
}

// ParseObject skips names that it does not understand, so that a later version can add some.
func ParseObject(name string) (o Object, valid bool) {
	rest, below := strings.CutPrefix(name, ShelfPrefix)
	release, file, _ := strings.Cut(rest, "/")
	parts := strings.Split(file, ".")
	if !below || len(parts) < 3 || wire.CheckReleaseName(release) != nil {
		return o, false
	}
	number, err := strconv.ParseInt(parts[1], 10, 64)
	o = Object{Name: name, Release: release, Kind: parts[0], Number: number}
	if o.Kind != KindFiles {
		o.Signer = parts[2]
	}
	return o, err == nil && number > 0
}

// SignerTag stands for a fingerprint in the name of a document.
func SignerTag(fingerprint string) string {
	sum := sha256.Sum256([]byte(fingerprint))
	return hex.EncodeToString(sum[:8])
}

// FilesPrefix begins the names of the pieces of a version's files.
func FilesPrefix(release string, number int64) string {
	return fmt.Sprintf("%s%s/%s.%d.", ShelfPrefix, release, KindFiles, number)
}

// Header begins each document, and binds it to its name.
type Header struct {
	Kind    string          `json:"kind"` // with KindPrefix
	Team    teamlist.Digest `json:"team"`
	Release string          `json:"release"`
	Number  int64           `json:"number"`
}

// KindPrefix keeps a document apart from the files of a team's directory, whose signatures have the same namespace.
const KindPrefix = "release-"

// Head returns the header of any document.
func (h Header) Head() Header { return h }

// ObjectOf returns the name under which a signed document is kept.
func (h Header) ObjectOf(file teamlist.File, signer string) Object {
	o := Object{Release: h.Release, Kind: strings.TrimPrefix(h.Kind, KindPrefix), Number: h.Number, Signer: SignerTag(signer)}
	o.Name = fmt.Sprintf("%s%s/%s.%d.%s.%s", ShelfPrefix, o.Release, o.Kind, o.Number, o.Signer, file.Digest().Short())
	return o
}

// VersionDoc is a stored revision. A job cannot decrypt the body, so the fields that it needs are in plain text.
type VersionDoc struct {
	Header
	Version string `json:"version"` // empty if the release is removed
	// First is the number of the release's first version. It decides the sequence of releases.
	First int64 `json:"first"`
	// Submitter has the batch that publishes the version, and Canary is the number of successes that prove it.
	Submitter string `json:"submitter"`
	Canary    int    `json:"canary"`
	// Files is the number in the names of the version's files, or 0.
	Files int64 `json:"files,omitempty"`
	SetID
	// Digest tells whether the same version is given again. It is a orderspec.SlowDigest, because the body may hold secrets.
	Digest []byte `json:"digest"`
	Body   []byte `json:"body"`
	// DigestWithoutWindow is set if the version has a window, so that it can get another window for other machines.
	DigestWithoutWindow []byte `json:"digest_without_window,omitempty"`
	// OwnFiles is body.Files, encrypted for the job that uploaded them and for jobs with --allow-patches, so that their
	// next version can have a patch.
	OwnFiles []byte `json:"own_files,omitempty"`

	// MaxFailed is the number of failures that end the version after its canaries have succeeded, or 0.
	MaxFailed int `json:"max_failed,omitempty"`
	// LastGood is the number of the latest good revision at the time of signing, or 0.
	LastGood int64 `json:"last_good,omitempty"`
	// Ended has the numbers of the last revisions that had failed or were cancelled at that time.
	Ended []int64 `json:"ended,omitempty"`
	// EntryParts is the number of documents with which this revision has begun a set of entries.
	EntryParts int `json:"entry_parts,omitempty"`
	// Guarded means that a limited key has chosen the files, although another key has signed this document.
	Guarded bool `json:"guarded,omitempty"`

	// Rings is set in an upgraded team, and so are the next two fields. Without it, a good version ends all earlier ones.
	Rings bool `json:"rings,omitempty"`
	// Previous is the number of the revision before this one, or 0.
	Previous int64 `json:"previous,omitempty"`
	// Scope is a orderspec.SlowDigest of the selection, which Digest then leaves out. It shows a job which versions have the same ring.
	Scope []byte `json:"scope,omitempty"`
	// Replaces has the numbers of the revisions to which frozen machines can return from this hotfix. It only keeps their files.
	Replaces []int64 `json:"replaces,omitempty"`
	// Deferred has the IDs of the selected machines that got no order because they were frozen.
	Deferred []string `json:"deferred,omitempty"`
	// Overrides has the IDs of the frozen machines that got an order because a person has named them.
	Overrides []string `json:"overrides,omitempty"`

	MemberFields
}

// MemberFields count only if a full member has signed them.
type MemberFields struct {
	// TakesBack is the number of the good version that fleet release back has left, or 0.
	TakesBack int64 `json:"takes_back,omitempty"`
	// Aborts is the number of the bad revision whose rollout this rollback ends, or 0. The rollback then selects only the
	// machines that may have begun that revision.
	Aborts int64 `json:"aborts,omitempty"`
	// Rollback is set by fleet release back. Older programs set only the two fields above, and not always.
	Rollback bool `json:"rollback,omitempty"`
	// Author is the key that wrote the work, if that is not the signer.
	Author string `json:"author,omitempty"`
	// Reach is the key that first wrote the work, if that is not the author. Its --on still limits the version.
	Reach string `json:"reach,omitempty"`
	// Only means that the version ends all earlier ones, once it is good.
	Only bool `json:"only,omitempty"`
	// Lost has the numbers of missing revisions that the signer has confirmed.
	Lost []int64 `json:"lost,omitempty"`
	// Promotes is the number of the version to which this revision adds its selection, or 0.
	Promotes int64 `json:"promotes,omitempty"`
	// NoOrders means that no machine lacked the promoted version, so that the promotion needs no proof.
	NoOrders bool `json:"no_orders,omitempty"`
	// NewEntries means that this revision only replaces the entries of the machines that it selects.
	NewEntries bool `json:"new_entries,omitempty"`
	// CopiedFrom is set if those entries are no new secrets, but copies for machines that have changed a label. It is the
	// number of the set that has the originals.
	CopiedFrom int64 `json:"copied_from,omitempty"`
	// OwnFrom keeps Release.OwnEntriesFrom by machine ID, because these entries hide which set the machines had before.
	OwnFrom map[string]int64 `json:"own_from,omitempty"`
}

// SetID names the entries of a version. It is empty if there are none.
type SetID struct {
	Entries  int64      `json:"entries,omitempty"` // the number in their names
	EachName wire.Exact `json:"each_name,omitempty"`
	// EntriesBy is the key that began the set. No other limited key adds to it.
	EntriesBy string `json:"entries_by,omitempty"`
}

// Body is the sealed part of a version.
type Body struct {
	Work     orderspec.Work        `json:"work"`
	Env      map[string]wire.Exact `json:"env,omitempty"`
	Input    []byte                `json:"input,omitempty"`
	Pacing   wire.Pacing           `json:"pacing"`
	Machines Selection             `json:"machines"`
	Files    *depot.KeptFiles      `json:"files,omitempty"`
	Patch    *depot.KeptPatch      `json:"patch,omitempty"`
	// MorePatches follow Patch, which is the only one that the programs of 4327fdef know.
	MorePatches []*depot.KeptPatch `json:"more_patches,omitempty"`
	// MachineIDs has the ID of each machine that Machines names, by its name at the time of signing. Older programs ignore it.
	MachineIDs map[string]string `json:"machine_ids,omitempty"`
	// PlainEnv means that no variable comes from --env-file. Older programs do not say that, so their variables count as secrets.
	PlainEnv bool `json:"plain_env,omitempty"`
}

// Patches returns the patches in the sequence in which a machine tries them.
func (w *Body) Patches() []*depot.KeptPatch {
	return slices.DeleteFunc(append([]*depot.KeptPatch{w.Patch}, w.MorePatches...), func(p *depot.KeptPatch) bool { return p == nil })
}

// HasSecretEnv reports whether the variables may be secrets.
func (w *Body) HasSecretEnv() bool { return len(w.Env) > 0 && !w.PlainEnv }

// Format implements fmt.Formatter, so that the values cannot be printed by mistake.
func (Body) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[release]") }

// VerdictDoc records the state of a version or promotion.
type VerdictDoc struct {
	Header
	State string    `json:"state"` // Good, Failed or Cancelled
	Round int       `json:"round"` // of the batch
	At    time.Time `json:"at"`
	// Decided means that a member keeps the version good, although the plane has closed this round of its batch.
	Decided bool `json:"decided,omitempty"`
	// Aborted means that a member has taken the version back with fleet release back.
	Aborted bool `json:"aborted,omitempty"`
	// Results has the evidence. A job's verdict counts only as far as they prove it.
	Results []SignedResult `json:"results,omitempty"`
}

// SignedResult is the result of an order, with its machine's signature.
type SignedResult struct {
	Machine string           `json:"machine"`
	Order   string           `json:"order"`
	Exit    int              `json:"exit"`
	Proof   wire.ResultProof `json:"proof"`
}

// IndexDoc says that the revisions up to its number were removed on purpose, except for those in Kept.
type IndexDoc struct {
	Header
	Kept []int64 `json:"kept"`
	From int64   `json:"from,omitempty"` // the index excuses no revision with a lower number
	// Lost has the numbers among them that no member has removed, but whose loss a member has accepted.
	Lost []Span `json:"lost,omitempty"`
}

// Entry is what one machine gets of --each.
type Entry struct {
	Archive []byte `json:"archive"`
	Digest  string `json:"digest"` // random, because a job sees it
}

// EntriesDoc has some entries of a set, sealed for the team.
type EntriesDoc struct {
	Header
	At     time.Time `json:"at"`     // of two entries with one name, the earlier counts
	Sealed []byte    `json:"sealed"` // a map[string]Entry, by the name of the machine, or by KEY=VALUE
}

// CopiesDoc has some entries of a set, each sealed for its machine.
type CopiesDoc struct {
	Header
	At     time.Time                  `json:"at"`
	Copies map[string]*wire.OrderEach `json:"copies"` // see copyTag
}

// Document is any of the stored formats.
type Document interface {
	Header | VersionDoc | VerdictDoc | EntriesDoc | CopiesDoc | IndexDoc
	Head() Header
}

// SignedDoc is a document with a valid signature. The signer's rights are not checked yet.
type SignedDoc[T Document] struct {
	Doc    T
	Signer string // a fingerprint
}

// PatchPiece precedes the number of a piece. A patch has KindFiles, so that released programs remove it too.
const PatchPiece = "patch-"

func (o Object) isPatch() bool {
	return o.Kind == KindFiles && strings.HasPrefix(o.Name, FilesPrefix(o.Release, o.Number)+PatchPiece)
}

// OfPromotion returns the part of a body that a promotion chooses. The rest is that of the version.
func (w Body) OfPromotion() Body {
	return Body{Machines: w.Machines, MachineIDs: w.MachineIDs, Pacing: w.Pacing, Patch: w.Patch, MorePatches: w.MorePatches,
		Work: orderspec.Work{Window: w.Work.Window, NotBefore: w.Work.NotBefore}}
}

// Digest identifies the work of a version, without its times and pacing. In a team without rings, it includes the selection.
func (w Body) Digest(v *Revision) ([]byte, error) {
	if v.Rings {
		w.Machines = Selection{}
	}
	w.Pacing, w.Files = wire.Pacing{}, nil
	w.Patch, w.MorePatches = nil, nil
	w.PlainEnv = false
	w.MachineIDs = nil
	w.Work.Release, w.Work.Each = nil, ""
	w.Work.GuardFiles = false
	w.Work.NotBefore = time.Time{}
	w.Work.Until = time.Time{}
	w.Work.Life = 0
	text, err := json.Marshal(w)
	return orderspec.SlowDigest(strconv.AppendInt([]byte("fleet release "), v.Number, 10), text), err
}

// WithoutWindow returns a copy that may start at any time of day.
func (w Body) WithoutWindow() Body {
	w.Work.Window = ""
	return w
}
