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
	// ArrivalsLife is how long a computer keeps a file that is no longer in force.
	ArrivalsLife = 90 * 24 * time.Hour
	// maxReplaced limits these files together, in bytes. The earliest ones stay, so a thief cannot push them out.
	maxReplaced = 64 << 20
)

// Arrivals says when the files of a team with a chain have come into force on one computer. A signer can write any time
// into a file, so only this record separates a thief's changes from the earlier ones.
type Arrivals struct {
	// Since is the earliest time for which the record can tell what was in force.
	Since time.Time                   `json:"since"`
	Files map[teamlist.Digest]Arrival `json:"files"`
}

// Arrival is the record of one file. Until and File are set once the file is no longer in force.
type Arrival struct {
	Name  string        `json:"name"`
	At    time.Time     `json:"at"`
	Until time.Time     `json:"until,omitzero"`
	File  teamlist.File `json:"file,omitempty"`
}

// Record notes the step from one accepted state to the next, and reports whether the record has changed. It can be
// repeated. "was" can be a state without a chain.
func (r *Arrivals) Record(was, next *Accepted, now time.Time) (changed bool) {
	if r.Files == nil {
		*r = Arrivals{Since: now, Files: map[teamlist.Digest]Arrival{}}
	}
	inForce := map[teamlist.Digest]bool{}
	for name, f := range next.Chain.Files {
		digest := f.Digest()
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
		if was.Chain != nil && was.Chain.Files[known.Name].Digest() == digest {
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
		case now.Sub(known.Until) > ArrivalsLife:
			delete(r.Files, digest)
			r.Since = slices.MaxFunc([]time.Time{r.Since, known.Until}, time.Time.Compare)
		case total+len(known.File) > maxReplaced:
			known.File = nil
			r.Files[digest] = known
		default:
			total += len(known.File)
		}
	}
}

// isAfter reports whether a file has arrived after a time, or is not recorded.
func (r *Arrivals) isAfter(digest teamlist.Digest, t time.Time) bool {
	known, has := r.Files[digest]
	return !has || known.At.After(t)
}

// inForceAt returns the files that were in force at a time, by name. It looks for those that it has not kept in the directory.
func (r *Arrivals) inForceAt(a *Accepted, t time.Time) (map[string]teamlist.File, error) {
	if t.Before(r.Since) {
		return nil, fmt.Errorf("this workstation's history of the team's files only goes back to %s", printable.Time(r.Since.Add(time.Second)))
	}
	current := map[teamlist.Digest]teamlist.File{}
	for _, f := range a.Chain.Files {
		current[f.Digest()] = f
	}
	files := map[string]teamlist.File{}
	for digest, known := range r.Files {
		if known.At.After(t) || (!known.Until.IsZero() && !known.Until.After(t)) {
			continue
		}
		f := known.File
		if f == nil {
			f = current[digest]
		}
		if f == nil {
			f, _ = readFile(a.View.Dir, known.Name, maxChange) // the digest shows a failure
		}
		if f.Digest() != digest {
			return nil, fmt.Errorf("%s was in effect at that time, but is missing", known.Name)
		}
		files[known.Name] = f
	}
	return files, nil
}

// withFiles returns the state of a computer that has accepted exactly these files, as input for Read.
func withFiles(v View, files map[string]teamlist.File) *Accepted {
	chain := &AcceptedChain{Files: files, Changes: map[string]acceptedChange{}}
	for name, f := range files {
		if sub := filepath.Dir(name); sub == ListsDir || sub == PeopleDir {
			continue
		}
		if signer, err := f.Signer(); err == nil {
			chain.Changes[name] = acceptedChange{Digest: f.Digest(), Signer: signer}
		}
	}
	return &Accepted{View: v, Chain: chain}
}

// StateAt returns the machines and settings that were in force at a time. "a" is the present state.
func (r *Arrivals) StateAt(a *Accepted, t time.Time) (*Accepted, error) {
	files, err := r.inForceAt(a, t)
	if err != nil {
		return nil, err
	}
	const noCheckout = os.DevNull
	return Read(noCheckout, withFiles(View{Chain: &ChainView{Pin: a.View.Chain.Identity}}, files))
}
