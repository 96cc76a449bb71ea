package teamdir

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/text/printable"
)

const (
	// ArrivalsLifetime is how long Arrivals keeps the record of a file after the file was replaced or dropped.
	ArrivalsLifetime = 90 * 24 * time.Hour
	// maxReplacedBytes limits the total size, in bytes, of the replaced files that Arrivals keeps. At the limit it keeps the
	// oldest ones, so that an attacker cannot push out the files from before a theft by writing many new ones.
	maxReplacedBytes = 64 << 20
)

// Arrivals records when this workstation accepted each file of the team's directory.
//
// fleet team rm --distrust --since TIME uses it to discard what a stolen key signed after TIME. A timestamp inside the
// file would not do, because the attacker could backdate it.
type Arrivals struct {
	// Since is when the record starts. It cannot tell which files were in effect before that.
	Since time.Time                   `json:"since"`
	Files map[teamlist.Digest]Arrival `json:"files"`
}

// Arrival records when one file took effect (At). Once the file is replaced or dropped, Until says when that happened,
// and File keeps its content so that it can be restored.
type Arrival struct {
	Name  string              `json:"name"`
	At    time.Time           `json:"at"`
	Until time.Time           `json:"until,omitzero"`
	File  teamlist.SignedFile `json:"file,omitempty"`
}

// Record notes which files took effect and which were dropped when the accepted state changed from "was" to "next". It
// reports whether the record changed. Calling it twice is harmless. was.Chain can be nil, as it is just after an
// upgrade.
func (r *Arrivals) Record(was, next *Accepted, now time.Time) (changed bool) {
	if r.Files == nil {
		*r = Arrivals{Since: now, Files: map[teamlist.Digest]Arrival{}}
	}

	inForce := map[teamlist.Digest]bool{}
	for name, f := range next.Chain.Files {
		digest := f.TextDigest()
		inForce[digest] = true
		if known, has := r.Files[digest]; !has || !known.Until.IsZero() {
			r.Files[digest] = Arrival{Name: name, At: cmp.Or(known.At, now)}
			changed = true
		}
	}

	for digest, known := range r.Files {
		if inForce[digest] || !known.Until.IsZero() {
			continue
		}
		known.Until = now
		if was.Chain != nil && was.Chain.Files[known.Name].TextDigest() == digest {
			known.File = was.Chain.Files[known.Name]
		}
		r.Files[digest] = known
		changed = true
	}

	r.prune(now)
	return changed
}

func (r *Arrivals) prune(now time.Time) {
	byArrival := func(a, b teamlist.Digest) int { return r.Files[a].At.Compare(r.Files[b].At) }
	total := 0
	for _, digest := range slices.SortedFunc(maps.Keys(r.Files), byArrival) {
		known := r.Files[digest]
		switch {
		case known.Until.IsZero():
		case now.Sub(known.Until) > ArrivalsLifetime:
			delete(r.Files, digest)
			r.Since = slices.MaxFunc([]time.Time{r.Since, known.Until}, time.Time.Compare)
		case total+len(known.File) > maxReplacedBytes:
			known.File = nil
			r.Files[digest] = known
		default:
			total += len(known.File)
		}
	}
}

// arrivedAfter reports whether a file arrived after t. A file with no record counts as having arrived after t.
func (r *Arrivals) arrivedAfter(digest teamlist.Digest, t time.Time) bool {
	known, has := r.Files[digest]
	return !has || known.At.After(t)
}

// filesInForceAt returns the files that were in effect at t, by name. If neither the record nor the accepted state still
// holds a file's content, it reads the file from the team's directory.
func (r *Arrivals) filesInForceAt(a *Accepted, t time.Time) (map[string]teamlist.SignedFile, error) {
	if t.Before(r.Since) {
		return nil, fmt.Errorf("this workstation's history of the team's files only goes back to %s", printable.LocalTime(r.Since.Add(time.Second)))
	}

	current := map[teamlist.Digest]teamlist.SignedFile{}
	for _, f := range a.Chain.Files {
		current[f.TextDigest()] = f
	}

	files := map[string]teamlist.SignedFile{}
	for digest, known := range r.Files {
		if known.At.After(t) || (!known.Until.IsZero() && !known.Until.After(t)) {
			continue
		}

		f := known.File
		if f == nil {
			f = current[digest]
		}
		if f == nil {
			f, _ = readFile(a.View.Dir, known.Name, maxChangeBytes) // a read error fails the digest check below
		}
		if f.TextDigest() != digest {
			return nil, fmt.Errorf("%s was in effect at that time, but is missing", known.Name)
		}

		files[known.Name] = f
	}

	return files, nil
}

// stateFromFiles builds the state that a workstation would have if it had accepted exactly these files. Pass the result to
// Read as "previous".
func stateFromFiles(v View, files map[string]teamlist.SignedFile) *Accepted {
	chain := &AcceptedChain{Files: files, Changes: map[string]acceptedChange{}}
	for name, f := range files {
		if sub := filepath.Dir(name); sub == ListsDir || sub == PeopleDir {
			continue
		}
		if signer, err := f.VerifySignature(); err == nil {
			chain.Changes[name] = acceptedChange{Digest: f.TextDigest(), Signer: signer}
		}
	}
	return &Accepted{View: v, Chain: chain}
}

// StateAt returns the machines and settings as they were at t. "a" is the current state.
func (r *Arrivals) StateAt(a *Accepted, t time.Time) (*Accepted, error) {
	files, err := r.filesInForceAt(a, t)
	if err != nil {
		return nil, err
	}
	const noCheckout = os.DevNull
	return Read(noCheckout, stateFromFiles(View{Chain: &ChainView{Pin: a.View.Chain.Identity}}, files))
}
