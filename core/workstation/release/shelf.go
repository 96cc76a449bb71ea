package release

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/teamdir"
)

// shelf reads and writes the documents of a team's releases.
type shelf struct {
	store  depot.Shelf
	team   *teamdir.View
	client *batch.Client

	listing map[string]depot.ShelfItem // from the last call of list
	memory

	noKeyWarning sync.Once
}

func newShelf(client *batch.Client) *shelf {
	team := client.Plane.Team()
	return &shelf{store: client.Depot.Shelf(string(team.Chain.Identity)), team: team, client: client, memory: newMemory(client)}
}

// list returns the objects whose names it understands. If one release is named, it lists only that release.
func (s *shelf) list(ctx context.Context, releases ...string) (objects []object, _ error) {
	prefix := shelfPrefix
	if len(releases) == 1 {
		prefix += releases[0] + "/"
	}
	items, err := s.store.List(ctx, prefix)
	s.listing = map[string]depot.ShelfItem{}
	for _, item := range items {
		if o, valid := parseObject(item.Name); valid {
			objects = append(objects, o)
			s.listing[o.name] = item
		}
	}
	return objects, operator.DepotFault(err)
}

// readDocuments reads and verifies objects, without the cache. It skips objects that were just removed, and warns about invalid objects.
func readDocuments[T document](ctx context.Context, s *shelf, objects []object) (docs []signedDoc[T], _ error) {
	opened := map[object]signedDoc[T]{}
	err := s.download(ctx, objects, func(o object, file teamlist.File) error {
		doc, err := openDocument[T](s.team.Chain.Identity, o, file)
		if err == nil {
			opened[o] = doc
		}
		return err
	})
	for _, o := range objects {
		if doc, valid := opened[o]; valid {
			docs = append(docs, doc)
		}
	}
	return docs, err
}

func (s *shelf) noteInvalid(o object, why error) {
	s.client.Progress.Notef("fleet: ignoring %s in the depot: %s", o.name, why)
}

func namesOfObjects(objects []object) (names []string) {
	for _, o := range objects {
		names = append(names, o.name)
	}
	return names
}

func (s *shelf) header(kind, release string, number int64) header {
	return header{kindPrefix + kind, s.team.Chain.Identity, release, number}
}

// writeDocument signs a document, and adds it to a release. "what" describes it to a person who must touch the key.
func writeDocument[T document](ctx context.Context, s *shelf, r *Release, doc T, what string) error {
	text, err := json.Marshal(doc)
	if err != nil {
		return err
	}
	return s.writeText(ctx, r, doc.head(), append(text, '\n'), what)
}

func (s *shelf) writeText(ctx context.Context, r *Release, h header, text []byte, what string) error {
	room, err := s.room(ctx)
	if err != nil {
		return err
	}
	own, err := s.ownKey(r)
	if err != nil {
		return err
	}
	key := s.client.Key
	if touch, _ := key.NeedsTouch(); touch { // ownKey has reported the error
		s.client.Progress.Notef("touch your security key to sign %s", what)
	}
	file, err := teamlist.Sign(text, key)
	if err != nil {
		return err
	}
	o := h.objectOf(file, own.Fingerprint)
	store := s.store
	if o.kind == kindVersion || o.kind == kindEntries {
		store = depot.SealedUnder(store, string(s.team.Chain.Pin))
	}
	if err := store.Put(ctx, room, o.name, file, time.Time{}); err != nil {
		return operator.DepotFault(fmt.Errorf("cannot store %s: %w", what, err))
	}
	r.objects = append(r.objects, o)
	if cache := s.cached[r.Name]; cache != nil && o.isCacheable() {
		cache[o.name] = cachedDocument{File: file, Signer: own.Fingerprint}
	}
	return nil
}

// remove deletes objects from the shelf, in the given sequence.
func (s *shelf) remove(ctx context.Context, r *Release, objects []object) error {
	if len(objects) == 0 {
		return nil
	}
	room, err := s.room(ctx)
	if err != nil {
		return err
	}
	if err := depot.DeleteMany(ctx, s.store, room, namesOfObjects(objects)); err != nil {
		return operator.DepotFault(err)
	}
	removed := map[object]bool{}
	for _, o := range objects {
		removed[o] = true
	}
	r.objects = slices.DeleteFunc(r.objects, func(o object) bool { return removed[o] })
	return nil
}

// room returns a reservation for writing to the depot. The command's batches share it, unless they need a later expiry.
func (s *shelf) room(ctx context.Context) (depot.Reservation, error) {
	room, err := s.client.Room(ctx, time.Now().Add(orderLife))
	return room, operator.DepotFault(err)
}

// ownKey returns the key that signs for this command, with its rights.
func (s *shelf) ownKey(r *Release) (teamlist.Key, error) {
	public, err := s.client.Key.PublicKey()
	if err != nil && s.client.DryRun { // a dry run needs no key, and then shows what a full member would do
		if i := slices.IndexFunc(r.rights.keys, func(key teamlist.Key) bool { return r.trustOf(key.Fingerprint) == full }); i >= 0 {
			s.noKeyWarning.Do(func() {
				s.client.Progress.Notef("fleet: warning: the real command needs a key: %s", fault.Of(err).Msg)
			})
			return r.rights.keys[i], nil
		}
	}
	if err != nil {
		return teamlist.Key{}, err
	}
	fingerprint := ssh.FingerprintSHA256(public)
	key, counts := teamlist.FindKey(r.rights.keys, fingerprint)
	if !counts {
		return key, fault.New(fault.Refused, wire.CodeForbidden, "the key %s is not in the team, so it cannot sign for a release", fingerprint).
			WithSteps(
				remedy.Fix("name another key with --sign-key"),
				operator.PullStep,
			)
	}
	return key, nil
}

// requireFull returns an error unless the command's key has all rights.
func (s *shelf) requireFull(r *Release, what string) error {
	key, err := s.ownKey(r)
	if err == nil && key.Kind() != wire.SignerFull {
		return fault.New(fault.Refused, wire.CodeForbidden, "%s needs the key of a full member, and the key of %s is limited", what, key.Comment)
	}
	return err
}

// checkMaySeal returns an error if somebody who has left could open what seal returns.
func (s *shelf) checkMaySeal(ctx context.Context) error {
	return s.client.Plane.Lists().CheckLatestOfTeam(ctx, s.client.Client, s.client.Depot)
}

// seal encrypts a value for the team's key, and for the members' computers that lack that key.
func seal[T body | map[string]eachEntry](s *shelf, value T) ([]byte, error) {
	text, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	return depot.Seal(append([]string{s.team.Chain.Key}, s.team.Chain.Unsealed...), text)
}

// errNoTeamKey means that this computer cannot open what is sealed for the team.
var errNoTeamKey = errors.New("cannot read the release without the team's key")

func unseal[T body | map[string]eachEntry](s *shelf, sealed []byte) (value T, err error) {
	text, err := s.client.Depot.Key.Open(sealed)
	if errors.Is(err, depot.ErrNotReader) {
		return value, s.noKeyError()
	}
	if err != nil || json.Unmarshal(text, &value) != nil {
		return value, errors.New("the sealed part of the release is damaged")
	}
	return value, nil
}

// isReader reports whether this is a member's computer.
func (s *shelf) isReader() bool {
	return slices.Contains(s.team.Readers(), s.client.Depot.Key.Reader())
}

// hasNoKeys reports whether nothing that seal returns is meant for this computer.
func (s *shelf) hasNoKeys() bool {
	teamKeys, err := s.client.Dirs.TeamKeys(s.team)
	return err == nil && len(teamKeys) == 0 && !s.isReader()
}

func (s *shelf) noKeyError() error {
	steps := remedy.FromText(cmp.Or(s.client.Depot.KeyAdvice, operator.PullHint))
	if !s.isReader() {
		steps = append(steps, remedy.Look("a job never gets that key; it sees the machines' versions with", "release", "ls"))
	}
	return fault.New(fault.Refused, "no_team_key", "%w", errNoTeamKey).WithSteps(steps...)
}
