package release

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/crypto/ssh"
	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/operator"
)

// readsAtOnce limits the requests to the depot.
const readsAtOnce = 8

// objects returns the names of one kind. A number other than 0 selects among them.
func (r *Release) objects(kind string, number int64) (list []object) {
	for _, o := range r.shelved {
		if o.kind == kind && (number == 0 || o.number == number) {
			list = append(list, o)
		}
	}
	return list
}

// read returns the documents with these names. It leaves out one that was just removed, and names one that is not valid.
func read[T document](ctx context.Context, b *Book, objects []object) ([]signedDoc[T], error) {
	docs := make([]signedDoc[T], len(objects))
	invalid := make([]error, len(objects))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(readsAtOnce)
	for i, o := range objects {
		group.Go(func() error {
			file, err := b.shelf.Get(ctx, o.name)
			if errors.Is(err, depot.ErrMissing) {
				return nil
			}
			if err != nil {
				return operator.DepotFault(err)
			}
			doc, err := openDocument[T](b.team.Chain.Identity, o, file)
			if invalid[i] = err; err == nil {
				docs[i] = doc
			}
			return nil
		})
	}
	err := group.Wait()
	for i, why := range invalid {
		if why != nil {
			b.call.Notef("fleet: ignoring %s in the depot: %s", objects[i].name, why)
		}
	}
	return slices.DeleteFunc(docs, func(d signedDoc[T]) bool { return d.signer == "" }), err
}

func (b *Book) header(kind, release string, number int64) header {
	return header{kindPrefix + kind, b.team.Chain.Identity, release, number}
}

// write signs a document, and adds it to a release. "what" describes it to a person who must touch the key.
func write[T document](ctx context.Context, b *Book, r *Release, doc T, what string) error {
	text, err := json.Marshal(doc)
	if err != nil {
		return err
	}
	return b.writeText(ctx, r, doc.head(), append(text, '\n'), what)
}

func (b *Book) writeText(ctx context.Context, r *Release, h header, text []byte, what string) error {
	room, err := b.room(ctx)
	if err != nil {
		return err
	}
	own, err := b.ownKey()
	if err != nil {
		return err
	}
	key := b.client.Key
	if touch, _ := key.NeedsTouch(); touch { // ownKey has reported the error
		b.call.Notef("touch your security key to sign %s", what)
	}
	file, err := teamlist.Sign(text, key)
	if err != nil {
		return err
	}
	o := h.objectOf(file, own.Fingerprint)
	if err := b.shelf.Put(ctx, room, o.name, file, time.Time{}); err != nil {
		return operator.DepotFault(fmt.Errorf("cannot store %s: %w", what, err))
	}
	r.shelved = append(r.shelved, o)
	return nil
}

// remove deletes objects from the shelf, in the given sequence.
func (b *Book) remove(ctx context.Context, r *Release, objects []object) error {
	for _, o := range objects {
		room, err := b.room(ctx)
		if err == nil {
			err = b.shelf.Delete(ctx, room, o.name)
		}
		if err != nil {
			return operator.DepotFault(err)
		}
		r.shelved = slices.DeleteFunc(r.shelved, func(other object) bool { return other == o })
	}
	return nil
}

// room returns the right to write. The command's batches get the same one, unless they last longer.
func (b *Book) room(ctx context.Context) (depot.Reservation, error) {
	room, err := b.client.Room(ctx, b.now().Add(batch.UsualExpiry))
	return room, operator.DepotFault(err)
}

// ownKey returns the key that signs for this command, with its rights.
func (b *Book) ownKey() (teamlist.Key, error) {
	public, err := b.client.Key.PublicKey()
	if err != nil {
		return teamlist.Key{}, err
	}
	fingerprint := ssh.FingerprintSHA256(public)
	key, counts := teamlist.FindKey(b.keys, fingerprint)
	if !counts {
		return key, fault.New(fault.Refused, wire.CodeForbidden, "the key %s is not in the team, so it cannot sign for a release", fingerprint).
			WithHint("pull the team's directory, or name another key with --sign-key")
	}
	return key, nil
}

// seal encrypts a value for the team's key, and for the members' computers that lack that key.
func seal[T body | map[string]entry](b *Book, value T) ([]byte, error) {
	text, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	return depot.Seal(append([]string{b.team.Chain.Key}, b.team.Chain.Unsealed...), text)
}

// errNoTeamKey means that this computer cannot open what is sealed for the team.
var errNoTeamKey = errors.New("cannot read the release without the team's key")

func unseal[T body | map[string]entry](b *Book, sealed []byte) (value T, err error) {
	d := b.depot
	text, err := d.Key.Open(sealed)
	if errors.Is(err, depot.ErrNotReader) {
		hint := d.KeyAdvice
		if !slices.Contains(b.team.Readers(), d.Key.Reader()) {
			hint += "\na job never gets that key; it sees the machines' versions with: fleet ls --count-by release.NAME"
		}
		return value, fault.New(fault.Refused, "no_team_key", "%w", errNoTeamKey).WithHint("%s", hint)
	}
	if err != nil || json.Unmarshal(text, &value) != nil {
		return value, errors.New("the sealed part of the release is damaged")
	}
	return value, nil
}
