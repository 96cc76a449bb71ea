package teamdir

import (
	"bytes"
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
	// ReplacedFileRetention is how long AcceptanceLog keeps the record of a file after the file was replaced or dropped.
	ReplacedFileRetention = 90 * 24 * time.Hour
	// maxReplacedBytes limits the total size, in bytes, of the replaced files that AcceptanceLog keeps. At the limit it keeps the
	// oldest ones, so that an attacker cannot push out the files from before a theft by writing many new ones.
	maxReplacedBytes = 64 << 20
)

// AcceptanceLog records when this workstation accepted each file of the team's directory.
//
// fleet team rm --distrust --since TIME uses it to discard what a stolen key signed after TIME. A timestamp inside the
// file would not do, because the attacker could backdate it.
type AcceptanceLog struct {
	// RecordedSince is when the record starts. It cannot tell which files were in effect before that.
	RecordedSince time.Time                            `json:"since"`
	Files         map[teamlist.Digest]AcceptanceRecord `json:"files"`
}

// AcceptanceRecord records when one file took effect (AcceptedAt). Once the file is replaced or dropped, InEffectUntil says
// when that happened, and ReplacedFile keeps its content so that it can be restored.
type AcceptanceRecord struct {
	FileName      string              `json:"name"`
	AcceptedAt    time.Time           `json:"at"`
	InEffectUntil time.Time           `json:"until,omitzero"`
	ReplacedFile  teamlist.SignedFile `json:"file,omitempty"`
}

// Record notes which files took effect and which were dropped when the accepted state changed from "was" to "next". It
// reports whether the record changed. Calling it twice is harmless. was.Chain can be nil, as it is just after an
// upgrade.
func (l *AcceptanceLog) Record(was, next *AcceptedState, now time.Time) (changed bool) {
	if l.Files == nil {
		*l = AcceptanceLog{RecordedSince: now, Files: map[teamlist.Digest]AcceptanceRecord{}}
	}

	inForce := map[teamlist.Digest]bool{}
	for name, f := range next.Chain.SignedFilesByPath {
		digest := f.TextDigest()
		inForce[digest] = true
		if known, has := l.Files[digest]; !has || !known.InEffectUntil.IsZero() {
			l.Files[digest] = AcceptanceRecord{FileName: name, AcceptedAt: cmp.Or(known.AcceptedAt, now)}
			changed = true
		}
	}

	for digest, known := range l.Files {
		if inForce[digest] || !known.InEffectUntil.IsZero() {
			continue
		}
		known.InEffectUntil = now
		if was.Chain != nil && was.Chain.SignedFilesByPath[known.FileName].TextDigest() == digest {
			known.ReplacedFile = was.Chain.SignedFilesByPath[known.FileName]
		}
		l.Files[digest] = known
		changed = true
	}

	l.prune(now)
	return changed
}

func (l *AcceptanceLog) prune(now time.Time) {
	byArrival := func(a, b teamlist.Digest) int { return l.Files[a].AcceptedAt.Compare(l.Files[b].AcceptedAt) }
	total := 0
	for _, digest := range slices.SortedFunc(maps.Keys(l.Files), byArrival) {
		known := l.Files[digest]
		switch {
		case known.InEffectUntil.IsZero():
		case now.Sub(known.InEffectUntil) > ReplacedFileRetention:
			delete(l.Files, digest)
			l.RecordedSince = slices.MaxFunc([]time.Time{l.RecordedSince, known.InEffectUntil}, time.Time.Compare)
		case total+len(known.ReplacedFile) > maxReplacedBytes:
			known.ReplacedFile = nil
			l.Files[digest] = known
		default:
			total += len(known.ReplacedFile)
		}
	}
}

// arrivedAfter reports whether a file arrived after t. A file with no record counts as having arrived after t.
func (l *AcceptanceLog) arrivedAfter(digest teamlist.Digest, t time.Time) bool {
	known, has := l.Files[digest]
	return !has || known.AcceptedAt.After(t)
}

// filesInForceAt returns the files that were in effect at t, by name. If neither the record nor the accepted state still
// holds a file's content, it reads the file from the team's directory.
func (l *AcceptanceLog) filesInForceAt(a *AcceptedState, t time.Time) (map[string]teamlist.SignedFile, error) {
	if t.Before(l.RecordedSince) {
		return nil, fmt.Errorf("this workstation's history of the team's files only goes back to %s", printable.LocalTime(l.RecordedSince.Add(time.Second)))
	}

	current := map[teamlist.Digest]teamlist.SignedFile{}
	for _, f := range a.Chain.SignedFilesByPath {
		current[f.TextDigest()] = f
	}

	files := map[string]teamlist.SignedFile{}
	for digest, known := range l.Files {
		hadEnded := !known.InEffectUntil.IsZero() && !known.InEffectUntil.After(t)
		if known.AcceptedAt.After(t) || hadEnded {
			continue
		}

		f := known.ReplacedFile
		if f == nil {
			f = current[digest]
		}
		if f == nil {
			f, _ = readNormalizedFile(a.View.Dir, known.FileName, maxChangeBytes) // a read error fails the digest check below
		}
		if f.TextDigest() != digest {
			return nil, fmt.Errorf("%s was in effect at that time, but is missing", known.FileName)
		}

		files[known.FileName] = f
	}

	return files, nil
}

// stateFromFiles builds the state that a workstation would have if it had accepted exactly these files. Pass the result to
// ReadAndVerify as "previous".
func stateFromFiles(v View, files map[string]teamlist.SignedFile) *AcceptedState {
	chain := &AcceptedChain{SignedFilesByPath: files, Changes: map[string]acceptedChange{}}
	for name, f := range files {
		if sub := filepath.Dir(name); sub == ListsDir || sub == PeopleDir {
			continue
		}
		if signer, err := f.VerifySignature(); err == nil {
			chain.Changes[name] = acceptedChange{Digest: f.TextDigest(), Signer: signer}
		}
	}
	return &AcceptedState{View: v, Chain: chain}
}

// StateAt returns the machines and settings as they were at t. "a" is the current state.
func (l *AcceptanceLog) StateAt(a *AcceptedState, t time.Time) (*AcceptedState, error) {
	files, err := l.filesInForceAt(a, t)
	if err != nil {
		return nil, err
	}
	const noCheckout = os.DevNull
	return ReadAndVerify(noCheckout, stateFromFiles(View{Chain: &ChainView{CurrentListPin: a.View.Chain.IdentityDigest}}, files))
}

// KeyOrigin says how a key came into the team.
type KeyOrigin struct {
	AddedBy    string    // a fingerprint; empty if unknown
	ReceivedAt time.Time // by this workstation, because a signer can backdate a change
}

// OriginOf returns the origin of a key that is in the team.
func (l *AcceptanceLog) OriginOf(a *AcceptedState, fingerprint string) (origin KeyOrigin) {
	if _, key := a.View.KeyHolder(fingerprint); key != nil && key.AddedWithFingerprint != "" {
		origin.AddedBy = key.AddedWithFingerprint
		signer, _ := teamlist.ParseSignerLine(key.SignerLine) // it is a line of an accepted file
		for name, f := range a.Chain.SignedFilesByPath {
			if filepath.Dir(name) == PeopleDir && bytes.Contains(f.SignedText(), []byte(signer.PublicKey)) {
				origin.ReceivedAt = l.Files[f.TextDigest()].AcceptedAt
			}
		}
		return origin
	}

	hasKey := func(s *teamlist.SignedList) bool {
		_, found := teamlist.FindKey(s.Keys(), fingerprint)
		return found
	}

	s := a.Chain.listsInForce.CurrentList
	for {
		i := slices.IndexFunc(s.PreviousDigests, func(d teamlist.Digest) bool { return hasKey(a.Chain.listChain.List(d)) })
		if i < 0 {
			return KeyOrigin{AddedBy: s.SignerFingerprint, ReceivedAt: l.Files[s.Digest].AcceptedAt}
		}
		s = a.Chain.listChain.List(s.PreviousDigests[i])
	}
}
