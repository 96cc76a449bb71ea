package release

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// shelfPrefix begins the names of all objects.
const shelfPrefix = depot.ShelfReleases

// Kinds of objects.
const (
	kindVersion = "version"
	kindVerdict = "verdict"
	kindEntries = "entries"
	kindCopies  = "copies"
	kindFiles   = "files"
	kindIndex   = "index"
)

// object is the name of an object on the shelf. Nothing has verified it.
type object struct {
	name    string
	release string
	kind    string
	number  int64
	signer  string // see signerTag; empty for kindFiles
}

// parseObject skips names that it does not understand, so that a later version can add some.
func parseObject(name string) (o object, valid bool) {
	rest, below := strings.CutPrefix(name, shelfPrefix)
	release, file, _ := strings.Cut(rest, "/")
	parts := strings.Split(file, ".")
	if !below || len(parts) < 3 || wire.CheckReleaseName(release) != nil {
		return o, false
	}
	number, err := strconv.ParseInt(parts[1], 10, 64)
	o = object{name: name, release: release, kind: parts[0], number: number}
	if o.kind != kindFiles {
		o.signer = parts[2]
	}
	return o, err == nil && number > 0
}

// signerTag stands for a fingerprint in the name of a document.
func signerTag(fingerprint string) string {
	sum := sha256.Sum256([]byte(fingerprint))
	return hex.EncodeToString(sum[:8])
}

func filesPrefix(release string, number int64) string {
	return fmt.Sprintf("%s%s/%s.%d.", shelfPrefix, release, kindFiles, number)
}

// header begins each document, and binds it to its name.
type header struct {
	Kind    string          `json:"kind"` // with kindPrefix
	Team    teamlist.Digest `json:"team"`
	Release string          `json:"release"`
	Number  int64           `json:"number"`
}

// kindPrefix keeps a document apart from the files of a team's directory, whose signatures have the same namespace.
const kindPrefix = "release-"

func (h header) head() header { return h }

// objectOf returns the name under which a signed document is kept.
func (h header) objectOf(file teamlist.File, signer string) object {
	o := object{release: h.Release, kind: strings.TrimPrefix(h.Kind, kindPrefix), number: h.Number, signer: signerTag(signer)}
	o.name = fmt.Sprintf("%s%s/%s.%d.%s.%s", shelfPrefix, o.release, o.kind, o.number, o.signer, file.Digest().Short())
	return o
}

// versionDoc is a stored revision. A job cannot decrypt the body, so the fields that it needs are in plain text.
type versionDoc struct {
	header
	Version string `json:"version"` // empty if the release is removed
	// First is the number of the release's first version. It decides the sequence of releases.
	First int64 `json:"first"`
	// Submitter has the batch that publishes the version, and Canary is the number of successes that prove it.
	Submitter string `json:"submitter"`
	Canary    int    `json:"canary"`
	// Files is the number in the names of the version's files, or 0.
	Files int64 `json:"files,omitempty"`
	setID
	// Digest tells whether the same version is given again. It is a orderspec.SlowDigest, because the body may hold secrets.
	Digest []byte `json:"digest"`
	Body   []byte `json:"body"`
	// DigestWithoutWindow is set if the version has a window, so that it can get another window for other machines.
	DigestWithoutWindow []byte `json:"digest_without_window,omitempty"`
	// OwnFiles is body.Files, sealed for the job that has uploaded them, so that its next version can have a patch.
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

	memberFields
}

// memberFields count only if a full member has signed them.
type memberFields struct {
	// TakesBack is the number of the good version that fleet release back has left, or 0.
	TakesBack int64 `json:"takes_back,omitempty"`
	// Aborts is the number of the bad revision whose rollout this rollback ends, or 0. The rollback then selects only the
	// machines that may have begun that revision.
	Aborts int64 `json:"aborts,omitempty"`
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
}

// setID names the entries of a version. It is empty if there are none.
type setID struct {
	Entries  int64      `json:"entries,omitempty"` // the number in their names
	EachName wire.Exact `json:"each_name,omitempty"`
	// EntriesBy is the key that began the set. No other limited key adds to it.
	EntriesBy string `json:"entries_by,omitempty"`
}

// body is the sealed part of a version.
type body struct {
	Work     orderspec.Work        `json:"work"`
	Env      map[string]wire.Exact `json:"env,omitempty"`
	Input    []byte                `json:"input,omitempty"`
	Pacing   wire.Pacing           `json:"pacing"`
	Machines Selection             `json:"machines"`
	Files    *depot.KeptFiles      `json:"files,omitempty"`
	Patch    *depot.KeptPatch      `json:"patch,omitempty"`
	// PlainEnv means that no variable comes from --env-file. Older programs do not say that, so their variables count as secrets.
	PlainEnv bool `json:"plain_env,omitempty"`
}

func (w *body) hasSecretEnv() bool { return len(w.Env) > 0 && !w.PlainEnv }

// Format implements fmt.Formatter, so that the values cannot be printed by mistake.
func (body) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[release]") }

type verdictDoc struct {
	header
	State string    `json:"state"` // Good, Failed or Cancelled
	Round int       `json:"round"` // of the batch
	At    time.Time `json:"at"`
	// Decided means that a member keeps the version good, although the plane has closed this round of its batch.
	Decided bool `json:"decided,omitempty"`
	// Aborted means that a member has taken the version back with fleet release back.
	Aborted bool `json:"aborted,omitempty"`
	// Results has the evidence. A job's verdict counts only as far as they prove it.
	Results []signedResult `json:"results,omitempty"`
}

// signedResult is the result of an order, with its machine's signature.
type signedResult struct {
	Machine string           `json:"machine"`
	Order   string           `json:"order"`
	Exit    int              `json:"exit"`
	Proof   wire.ResultProof `json:"proof"`
}

// indexDoc says that the revisions up to its number were removed on purpose, except for those in Kept.
type indexDoc struct {
	header
	Kept []int64 `json:"kept"`
	From int64   `json:"from,omitempty"` // the index excuses no revision with a lower number
	// Lost has the numbers among them that no member has removed, but whose loss a member has accepted.
	Lost []span `json:"lost,omitempty"`
}

type entriesDoc struct {
	header
	At     time.Time `json:"at"`     // of two entries with one name, the earlier counts
	Sealed []byte    `json:"sealed"` // a map[string]eachEntry, by the name of the machine, or by KEY=VALUE
}

type copiesDoc struct {
	header
	At     time.Time                  `json:"at"`
	Copies map[string]*wire.OrderEach `json:"copies"` // see copyTag
}

type document interface {
	header | versionDoc | verdictDoc | entriesDoc | copiesDoc | indexDoc
	head() header
}

// signedDoc is a document with a valid signature. The signer's rights are not checked yet.
type signedDoc[T document] struct {
	doc    T
	signer string // a fingerprint
}

var errMalformed = errors.New("it is not what its name says")

// openDocument verifies and parses an object. It skips unknown fields.
func openDocument[T document](team teamlist.Digest, o object, file teamlist.File) (s signedDoc[T], err error) {
	if len(file) > depot.MaxObject {
		return s, errMalformed
	}
	signer, err := file.Signer()
	if err != nil {
		return s, err
	}
	return parseDocument[T](team, o, file, signer)
}

// parseDocument is openDocument for a file whose signature is verified.
func parseDocument[T document](team teamlist.Digest, o object, file teamlist.File, signer string) (signedDoc[T], error) {
	s := signedDoc[T]{signer: signer}
	want := header{kindPrefix + o.kind, team, o.release, o.number}
	if json.Unmarshal(file.Text(), &s.doc) != nil || s.doc.head() != want || want.objectOf(file, s.signer) != o {
		return s, errMalformed
	}
	return s, nil
}

// job returns the work of a version, without machines, files and entries.
func (w *body) job() batch.Job {
	return batch.Job{Work: w.Work, Values: batch.Values{Env: w.Env, Input: w.Input}}
}
