package teamplugins

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// CodeUnavailable means that the depot cannot supply a pin's builds.
const CodeUnavailable = "plugin_unavailable"

// Store keeps the builds of a team's plugins in its depot.
type Store struct {
	Team  *teamdir.View
	Depot *localstate.Depot // nil if the team has none
}

func (s Store) shelf() depot.Shelf { return s.Depot.Shelf(string(s.Team.Chain.IdentityDigest)) }

var useVendorFiles = remedy.Fix("to check the vendor's files against the pin and use them", "plugin", "install", "FILE").WithPlaceholder()

// CheckFetchable returns an error if Fetch cannot succeed. It uses no network.
func (s Store) CheckFetchable(pin plugin.Pin) error {
	_, err := s.openArchive(pin.Name())
	return err
}

// openArchive decrypts the description of a pin's builds.
func (s Store) openArchive(name string) (*depot.ShelfArchive, error) {
	signed, _ := s.Team.PluginPin(name)
	if s.Depot == nil {
		return nil, fault.New(fault.NotFound, CodeUnavailable, "cannot fetch plugin %s: the team has no depot", name).WithSteps(useVendorFiles)
	}
	if signed.SealedArchive == "" {
		return nil, errNotInDepot(name, "it was pinned when the team had no depot")
	}

	sealed, _ := base64.StdEncoding.DecodeString(signed.SealedArchive) // a damaged value fails to decrypt below
	text, err := s.Depot.DecryptionKey.Open(sealed)
	if errors.Is(err, depot.ErrNotRecipient) {
		return nil, fault.New(fault.Refused, "no_team_key", "cannot fetch plugin %s without the team's key, which only full keys receive", name).
			WithSteps(remedy.FromText(s.Depot.MissingTeamKeyHint)...).AddSteps(useVendorFiles)
	}

	archive := new(depot.ShelfArchive)
	if err != nil || json.Unmarshal(text, archive) != nil {
		return nil, errNotInDepot(name, "the encrypted part of its pin is corrupt")
	}
	return archive, nil
}

func errNotInDepot(name, why string) error {
	upload := remedy.Fix("to upload it again", "plugin", "install", "--team", "FILE").AsAdmin().WithPlaceholder()
	return fault.New(fault.NotFound, CodeUnavailable, "cannot fetch plugin %s: %s", name, why).WithSteps(upload, useVendorFiles)
}

// Fetch downloads the builds of one of the team's pins, and verifies them against it.
func (s Store) Fetch(ctx context.Context, pin plugin.Pin) (plugin.Builds, error) {
	archive, err := s.openArchive(pin.Name())
	if err != nil {
		return plugin.Builds{}, err
	}

	plugins, err := plugin.ReadTar(archive.Open(ctx, s.shelf()))
	switch {
	case errors.Is(err, depot.ErrObjectNotFound):
		return plugin.Builds{}, errNotInDepot(pin.Name(), "the depot does not have its builds")
	case errors.Is(err, depot.ErrWrongFiles):
		return plugin.Builds{}, errNotInDepot(pin.Name(), "the depot returned corrupt builds")
	case err != nil:
		return plugin.Builds{}, localstate.WrapDepotError(fmt.Errorf("cannot fetch plugin %s: %w", pin.Name(), err))
	}

	for _, builds := range plugins {
		if _, err := pin.Match(builds); err == nil {
			return builds, nil
		}
	}
	return plugin.Builds{}, errNotInDepot(pin.Name(), "the builds in the depot do not match its pin")
}

func shelfPrefix(name string) string { return depot.ShelfPluginsPrefix + name + "/" }

func (s Store) upload(ctx context.Context, reservation depot.Reservation, b plugin.Builds) (*depot.ShelfArchive, error) {
	var content bytes.Buffer
	if err := b.WriteTar(&content); err != nil {
		return nil, err
	}

	prefix := shelfPrefix(b.Name()) + strings.ToLower(rand.Text()) + "."
	archive, err := depot.UploadArchive(ctx, s.shelf(), reservation, prefix, &content)
	if err != nil {
		return nil, localstate.WrapDepotError(fmt.Errorf("cannot upload plugin %s: %w", b.Name(), err))
	}
	return archive, nil
}

// sealForTeam returns the value of teamdir.PluginPin.SealedArchive.
func sealForTeam(v *teamdir.View, archive *depot.ShelfArchive) (string, error) {
	text, err := json.Marshal(archive)
	if err != nil {
		return "", err
	}
	sealed, err := depot.Seal(append([]string{v.Chain.TeamPublicKey}, v.Chain.UnsealedWorkstations...), text)
	return base64.StdEncoding.EncodeToString(sealed), err
}

// pruneBeforeReplacing deletes the old builds of a plugin that is about to get a new pin.
func (s Store) pruneBeforeReplacing(ctx context.Context, reservation depot.Reservation, name string) error {
	pinned, err := s.openArchive(name)
	if err != nil { // without knowing the pinned objects, keep all
		return nil
	}

	items, err := s.shelf().List(ctx, shelfPrefix(name))
	if err != nil {
		return err
	}

	names := prunableObjects(items, pinned.Prefix, time.Now())
	if len(names) == 0 {
		return nil
	}
	return depot.DeleteMany(ctx, s.shelf(), reservation, names)
}

// prunableObjects spares every archive that was pinned recently, because the response to a theft may return to it. Those are the
// recent uploads, and the one before them.
func prunableObjects(items []depot.ShelfItem, pinnedPrefix string, now time.Time) (names []string) {
	old := slices.DeleteFunc(slices.Clone(items), func(item depot.ShelfItem) bool {
		return now.Sub(item.StoredAt) <= teamdir.ReplacedFileRetention
	})
	if len(old) == 0 {
		return nil
	}

	newest := slices.MaxFunc(old, func(a, b depot.ShelfItem) int { return a.StoredAt.Compare(b.StoredAt) })
	newestArchive, _, _ := strings.CutLast(newest.Name, ".")
	for _, item := range old {
		if !strings.HasPrefix(item.Name, pinnedPrefix) && !strings.HasPrefix(item.Name, newestArchive+".") {
			names = append(names, item.Name)
		}
	}
	return names
}
