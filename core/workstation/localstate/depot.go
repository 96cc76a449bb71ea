package localstate

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path/filepath"
	"strings"

	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/s3"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Files in the state directory. They belong to the computer and not to a plane, because no plane knows of a depot.
const (
	depotFile    = "depot.json"
	depotKeyFile = "depot-key"
)

func (d Dirs) stateFile(name string) (string, error) {
	dir, err := d.State()
	return filepath.Join(dir, name), err
}

// Depot returns the depot that the person has chosen, or nil.
func (d Dirs) Depot() (*depot.Location, error) {
	path, err := d.stateFile(depotFile)
	if errors.Is(err, errNoState) {
		return nil, nil
	}
	var place *depot.Location
	if err == nil {
		err = durable.ReadJSON(path, &place)
	}
	return place, err
}

// KeepDepot stores the choice of a depot.
func (d Dirs) KeepDepot(place depot.Location) error {
	path, err := d.stateFile(depotFile)
	if err != nil {
		return err
	}
	return writeJSON(path, place)
}

// ForgetDepot removes the choice. The key stays, so that earlier output is readable if the depot is chosen again.
func (d Dirs) ForgetDepot() error {
	path, err := d.stateFile(depotFile)
	if err != nil {
		return err
	}
	return durable.Remove(path)
}

// DepotKey returns the key that opens this computer's output in a depot. It creates the key if there is none.
func (d Dirs) DepotKey() (*depot.Key, error) {
	path, err := d.stateFile(depotKeyFile)
	if err != nil {
		return nil, err
	}
	if !Exists(path) {
		key, err := depot.NewKey()
		if err != nil {
			return nil, err
		}
		err = durable.CreateFile(path, []byte(key.Secret().Reveal()+"\n"), 0o600)
		if err != nil && !errors.Is(err, fs.ErrExist) { // another process may be quicker
			return nil, fmt.Errorf("cannot write state: %w", err)
		}
	}
	text, err := ReadSecret(path)
	if err != nil {
		return nil, err
	}
	key, err := depot.ParseKey(secret.Of(string(text)))
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", path, err)
	}
	return key, nil
}

// Depot is a connection to the chosen depot. The caller must close it.
type Depot struct {
	depot.Storage
	Route depot.Route
	Key   *depot.Key
	// KeyAdvice says how this computer gets the team's key. It is empty if Key has it, or if there is none.
	KeyAdvice string

	place  depot.Location
	client *depot.Client
	pass   *depot.Pass // nil without a team
}

// Name identifies the depot in local records.
func (d *Depot) Name() string {
	return strings.Join([]string{d.place.URL, d.place.Pin, d.place.Bucket, d.place.Prefix}, " ")
}

// BuiltIn returns the built-in depot, unless d is a bucket or nil.
func (d *Depot) BuiltIn() (builtIn depot.BuiltIn, is bool) {
	if d != nil {
		builtIn, is = d.Storage.(depot.BuiltIn)
	}
	return builtIn, is
}

// Has reports whether the depot returns a small object behind a URL.
func (d *Depot) Has(ctx context.Context, objectURL string) bool {
	ctx, cancel := context.WithTimeout(ctx, depot.ReserveWithin)
	defer cancel()
	_, err := d.client.Follow(ctx, objectURL)
	return err == nil
}

// Close closes the idle connections. d may be nil.
func (d *Depot) Close() {
	if d != nil {
		d.Storage.Close()
	}
}

// DepotUsage asks the built-in depot how full it is, with the shares of a team's limited keys. The team can be nil.
func DepotUsage(ctx context.Context, d depot.BuiltIn, team *teamdir.View) (depot.Usage, error) {
	if !team.Mode().HasChain() {
		usage, err := d.Usage(ctx, "")
		return depot.Usage{Space: usage.Space}, err
	}
	reported, err := d.Usage(ctx, team.List.Team)
	usage := depot.Usage{Space: reported.Space}
	for _, share := range reported.Shares {
		if holder, _ := team.Holder(share.Key); holder != nil {
			share.Name = holder.Name
			usage.Shares = append(usage.Shares, share)
		}
	}
	return usage, err
}

// DepotFault gives an error of a depot its exit code and its hint. It returns other errors unchanged.
func DepotFault(err error) error {
	refusal, refused := errors.AsType[*depot.Refusal](err)
	switch {
	case errors.As(err, new(*fault.Error)):
		return err
	case errors.Is(err, depot.ErrPin):
		return fault.New(fault.Refused, "depot_pin", "%w", err).WithHint("if the depot has a new certificate, run fleet depot use with its pin\n%s", phrase.PullHint)
	case errors.Is(err, depot.ErrNotReader), errors.Is(err, depot.ErrUnsigned):
		return fault.Of(err).WithHint(phrase.PullHint)
	case errors.Is(err, depot.ErrNoShelf), errors.Is(err, depot.ErrNoDirectories), errors.Is(err, depot.ErrNoOwnTeams):
		return fault.New(fault.Refused, "depot_too_old", "%w", err)
	case errors.Is(err, depot.ErrUnreachable):
		return fault.New(fault.Unreachable, "depot_unreachable", "%w", err)
	case refused && refusal.Status == http.StatusInsufficientStorage:
		return fault.New(fault.Refused, "depot_refused", "%w", err).WithHint("to see what is using the space, run: fleet depot show\nthe depot's operator can raise --max-gib")
	case refused && refusal.Status == depot.StatusRestored:
		return fault.New(fault.Refused, wire.CodeServerRestored, "%w", err).WithHint(wire.RestoredHint)
	case refused:
		return fault.New(fault.Refused, "depot_refused", "%w", err)
	}
	return err
}

// DepotAccess is what a command brings to a depot.
type DepotAccess struct {
	Client   *depot.Client // for a built-in depot
	Team     *teamdir.View // can be nil
	SignPass func(message []byte) ([]byte, error)
}

// OpenDepot returns a connection to a depot, which the caller must close. It does not connect yet.
func OpenDepot(dirs Dirs, place depot.Location, access DepotAccess) (*Depot, error) {
	key, err := dirs.DepotKey()
	if err != nil {
		return nil, err
	}
	d := &Depot{Route: depot.Route{Proxy: proxy.FromEnv(dirs.Getenv)}, Key: key, place: place}
	if access.Team.Mode().HasChain() {
		if err := d.addTeam(dirs, access.Team, access.SignPass); err != nil {
			return nil, err
		}
	}
	if place.Bucket == "" {
		d.client = access.Client
		d.Storage = depot.BuiltIn{Client: d.client, Pass: d.pass}
		return d, nil
	}
	bucket, err := s3.Open(place, d.Route, dirs.Getenv)
	if err != nil {
		return nil, err
	}
	d.client = bucket.Client
	d.Storage = bucket
	return d, nil
}

// DepotChange notes that the person has chosen another depot.
var DepotChange = TeamChange{Kind: ChangeDepot}
