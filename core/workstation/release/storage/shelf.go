package storage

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
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Shelf reads and writes the documents of a team's releases.
type Shelf struct {
	Store  depot.Shelf
	Team   *teamdir.View
	Client *batch.Client

	listing map[string]depot.ShelfItem // from the last call of List
	// excerpts holds the excerpts in use, by release. It is nil if the command reads all documents.
	excerpts map[string]*excerpt
	ReadCache

	noSigningKeyWarning sync.Once
}

// NewShelf returns the shelf of the client's team. It contacts nothing.
func NewShelf(client *batch.Client) *Shelf {
	team := client.Plane.Team()
	return &Shelf{Store: client.Depot.Shelf(string(team.Chain.IdentityDigest)), Team: team, Client: client, ReadCache: newReadCache(client)}
}

// List lists the release objects in the depot, skipping names that it does not recognize. If exactly one release is
// named, it lists only that release, and otherwise all.
func (s *Shelf) List(ctx context.Context, releases ...string) (objects []history.Object, _ error) {
	prefix := history.ShelfPrefix
	if len(releases) == 1 {
		prefix += releases[0] + "/"
	}

	items, err := s.Store.List(ctx, prefix)
	s.listing = make(map[string]depot.ShelfItem, len(items))
	objects = make([]history.Object, 0, len(items))
	for _, item := range items {
		if o, valid := history.ParseObject(item.Name); valid {
			objects = append(objects, o)
			s.listing[o.Name] = item
		}
	}

	return objects, localstate.WrapDepotError(err)
}

// readDocuments reads and verifies objects, without the cache. It skips objects that were just removed, and warns about invalid objects.
func readDocuments[T history.Document](ctx context.Context, s *Shelf, objects []history.Object) (docs []history.SignedDoc[T], _ error) {
	opened := map[history.Object]history.SignedDoc[T]{}
	err := s.downloadEach(ctx, objects, func(o history.Object, file teamlist.SignedFile) error {
		doc, err := VerifyAndParseDocument[T](s.Team.Chain.IdentityDigest, o, file)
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

func (s *Shelf) warnInvalid(o history.Object, why error) {
	s.Client.Progress.Notef("fleet: ignoring %s in the depot: %s", o.Name, why)
}

func namesOfObjects(objects []history.Object) (names []string) {
	for _, o := range objects {
		names = append(names, o.Name)
	}
	return names
}

// NewHeader returns the header for a new document.
func (s *Shelf) NewHeader(kind, release string, number int64) history.Header {
	return history.Header{Kind: history.KindPrefix + kind, Team: s.Team.Chain.IdentityDigest, Release: release, Number: number}
}

// SignAndStoreDocument signs a document, stores it in the depot, and adds it to r.AuthorizedObjects. "what" describes it in
// the prompt to touch a security key.
func SignAndStoreDocument[T history.Document](ctx context.Context, s *Shelf, r *history.Release, doc T, what string) error {
	text, err := json.Marshal(doc)
	if err != nil {
		return err
	}
	return s.SignAndStoreEncoded(ctx, r, doc.DocHeader(), append(text, '\n'), what)
}

// SignAndStoreEncoded is SignAndStoreDocument for a document that is encoded already.
func (s *Shelf) SignAndStoreEncoded(ctx context.Context, r *history.Release, h history.Header, text []byte, what string) error {
	reservation, err := s.Reserve(ctx)
	if err != nil {
		return err
	}

	own, err := s.SigningKey(r)
	if err != nil {
		return err
	}

	key := s.Client.SigningKey
	if touch, _ := key.NeedsTouch(); touch { // SigningKey has reported the error
		s.Client.Progress.Notef("touch your security key to sign %s", what)
	}

	file, err := teamlist.Sign(text, key)
	if err != nil {
		return err
	}

	o := h.ObjectOf(file, own.Fingerprint)
	store := s.Store
	if o.Kind == history.KindVersion || o.Kind == history.KindEntries {
		store = depot.WithListDigest(store, string(s.Team.Chain.CurrentListPin))
	}

	if err := store.Put(ctx, reservation, o.Name, file, time.Time{}); err != nil {
		return localstate.WrapDepotError(fmt.Errorf("cannot store %s: %w", what, err))
	}

	r.AuthorizedObjects = append(r.AuthorizedObjects, o)
	if cache := s.cacheByRelease[r.Name]; cache != nil && isCacheable(o) {
		cache[o.Name] = cachedDocument{SignedFile: file, Signer: own.Fingerprint}
	}

	return nil
}

// Remove deletes objects from the shelf, in the given order.
func (s *Shelf) Remove(ctx context.Context, r *history.Release, objects []history.Object) error {
	if len(objects) == 0 {
		return nil
	}

	reservation, err := s.Reserve(ctx)
	if err != nil {
		return err
	}

	if err := depot.DeleteMany(ctx, s.Store, reservation, namesOfObjects(objects)); err != nil {
		return localstate.WrapDepotError(err)
	}

	removed := map[history.Object]bool{}
	for _, o := range objects {
		removed[o] = true
	}

	r.AuthorizedObjects = slices.DeleteFunc(r.AuthorizedObjects, func(o history.Object) bool { return removed[o] })
	return nil
}

// Reserve returns a reservation for writing to the depot. The command's batches share it, unless they need a later expiry.
func (s *Shelf) Reserve(ctx context.Context) (depot.Reservation, error) {
	reservation, err := s.Client.ReserveForFiles(ctx, time.Now().Add(history.OrderLifetime))
	return reservation, localstate.WrapDepotError(err)
}

// SigningKey returns the key that signs for this command, with its rights.
func (s *Shelf) SigningKey(r *history.Release) (teamlist.Key, error) {
	public, err := s.Client.SigningKey.PublicKey()
	if err != nil && s.Client.DryRun { // a dry run needs no key, and then shows what a full member would do
		if i := slices.IndexFunc(r.Rights.CurrentKeys, func(key teamlist.Key) bool { return r.TrustOf(key.Fingerprint) == history.TrustFull }); i >= 0 {
			s.noSigningKeyWarning.Do(func() {
				s.Client.Progress.Notef("fleet: warning: without --dry-run, this command needs a key: %s", fault.Of(err).Msg)
			})
			return r.Rights.CurrentKeys[i], nil
		}
	}
	if err != nil {
		return teamlist.Key{}, err
	}

	fingerprint := ssh.FingerprintSHA256(public)
	key, counts := teamlist.FindKey(r.Rights.CurrentKeys, fingerprint)
	if !counts {
		return key, fault.New(fault.Refused, wire.CodeForbidden, "the key %s is not in the team, so it cannot sign a release", fingerprint).
			WithSteps(
				remedy.Fix("specify another key with --sign-key"),
				localstate.PullStep,
			)
	}

	return key, nil
}

// RequireFullKey returns an error unless the command's key has all rights.
func (s *Shelf) RequireFullKey(r *history.Release, what string) error {
	key, err := s.SigningKey(r)
	if err != nil {
		return err
	}
	return history.RequireFullAccess(key, what)
}

// CheckMemberListCurrent returns an error if this workstation's member list is out of date. Seal would then encrypt with a team
// key that a removed member may still have.
func (s *Shelf) CheckMemberListCurrent(ctx context.Context) error {
	return s.Client.Plane.MemberLists().CheckNoNewerListInTeam(ctx, s.Client.Client, s.Client.Depot)
}

// SealForTeam encrypts a value with the team key, and also for the members' workstations that have not received that key.
func SealForTeam[T history.Body | map[string]history.Entry](s *Shelf, value T) ([]byte, error) {
	text, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	return depot.Seal(append([]string{s.Team.Chain.TeamPublicKey}, s.Team.Chain.UnsealedWorkstations...), text)
}

func unseal[T history.Body | map[string]history.Entry](s *Shelf, sealed []byte) (value T, err error) {
	text, err := s.Client.Depot.DecryptionKey.Open(sealed)
	if errors.Is(err, depot.ErrNotRecipient) {
		return value, s.noTeamKeyError()
	}
	if err != nil || json.Unmarshal(text, &value) != nil {
		return value, errors.New("the encrypted part of the release is corrupt")
	}
	return value, nil
}

// isMemberWorkstation reports whether this is a member's workstation, as opposed to a job.
func (s *Shelf) isMemberWorkstation() bool {
	return slices.Contains(s.Team.WorkstationAgeKeys(), s.Client.Depot.DecryptionKey.PublicKey())
}

// cannotDecrypt reports whether this workstation or job cannot decrypt anything from SealForTeam.
func (s *Shelf) cannotDecrypt() bool {
	teamKeys, err := s.Client.Dirs.TeamDecryptionKeys(s.Team)
	return err == nil && len(teamKeys) == 0 && !s.isMemberWorkstation()
}

func (s *Shelf) noTeamKeyError() error {
	steps := remedy.FromText(cmp.Or(s.Client.Depot.MissingTeamKeyHint, phrase.GitPullHint))
	if !s.isMemberWorkstation() {
		steps = append(steps, remedy.Inspect("jobs never receive that key; a job can see the machines' versions with", "release", "ls"))
	}
	return fault.New(fault.Refused, "no_team_key", "%w", history.ErrNoTeamKey).WithSteps(steps...)
}

// ScopeDigest returns the digest of a selection, for VersionDoc.ScopeDigest.
func (s *Shelf) ScopeDigest(r *history.Release, machines history.Selection) []byte {
	text, _ := json.Marshal(machines) // cannot fail
	return orderspec.SlowDigest(fmt.Appendf(nil, "fleet ring %s %s", s.Team.Chain.IdentityDigest, r.Name), text)
}
