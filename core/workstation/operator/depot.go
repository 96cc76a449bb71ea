package operator

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path/filepath"
	"strings"

	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/s3"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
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

// Has reports whether the depot returns a small object behind a link.
func (d *Depot) Has(ctx context.Context, link string) bool {
	ctx, cancel := context.WithTimeout(ctx, depot.ReserveWithin)
	defer cancel()
	_, err := d.client.Follow(ctx, link)
	return err == nil
}

// DepotUsage returns how full the chosen depot is. It returns nil for a bucket, and if the depot does not say.
func DepotUsage(ctx context.Context, c *command.Call) *depot.Usage {
	place, err := DepotPlace(c)
	if err != nil || place == nil || place.Bucket != "" {
		return nil
	}
	client := depot.NewClient(place.URL, place.Pin, depot.Route{Proxy: proxy.FromEnv(c.Getenv)})
	defer client.Close()
	usage, err := depot.BuiltIn{Client: client}.Usage(ctx)
	if err != nil {
		Verbosef(c, "cannot tell how full the depot is: %v", err)
		return nil
	}
	return &usage
}

// Close closes the idle connections. d may be nil.
func (d *Depot) Close() {
	if d != nil {
		d.Storage.Close()
	}
}

// DepotFault gives an error of a depot its exit code and its hint. It returns other errors unchanged.
func DepotFault(err error) error {
	refusal, refused := errors.AsType[*depot.Refusal](err)
	switch {
	case errors.As(err, new(*fault.Error)):
		return err
	case errors.Is(err, depot.ErrPin):
		return fault.New(fault.Refused, "depot_pin", "%w", err).WithHint("if the depot has a new certificate, run fleet depot use with its pin\n%s", PullHint)
	case errors.Is(err, depot.ErrNotReader), errors.Is(err, depot.ErrUnsigned):
		return fault.Of(err).WithHint(PullHint)
	case errors.Is(err, depot.ErrNoShelf), errors.Is(err, depot.ErrNoDirectories):
		return fault.New(fault.Refused, "depot_too_old", "%w", err)
	case errors.Is(err, depot.ErrUnreachable):
		return fault.New(fault.Unreachable, "depot_unreachable", "%w", err)
	case refused && refusal.Status == http.StatusInsufficientStorage:
		return fault.New(fault.Refused, "depot_refused", "%w", err).WithHint("to see what it holds, run: fleet depot show\nits operator can raise --max-gib")
	case refused && refusal.Status == depot.StatusRestored:
		return fault.New(fault.Refused, wire.CodeServerRestored, "%w", err).WithHint(wire.RestoredHint)
	case refused:
		return fault.New(fault.Refused, "depot_refused", "%w", err)
	}
	return err
}

// DepotAt returns a connection to a depot, which the caller must close. It does not connect yet.
func DepotAt(c *command.Call, place depot.Location) (*Depot, error) {
	key, err := DirsOf(c.Getenv).DepotKey()
	if err != nil {
		return nil, err
	}
	d := &Depot{Route: depot.Route{Proxy: proxy.FromEnv(c.Getenv)}, Key: key, place: place}
	if p, err := KnownPlane(c); err == nil && p.Team().Mode().HasChain() { // a depot also works without a plane
		if err := d.addTeam(c, p); err != nil {
			return nil, err
		}
	}
	if place.Bucket == "" {
		d.client = depot.NewClient(place.URL, place.Pin, d.Route)
		d.Storage = depot.BuiltIn{Client: d.client, Pass: d.pass}
		return d, nil
	}
	bucket, err := s3.Open(place, d.Route, c.Getenv)
	if err != nil {
		return nil, err
	}
	d.client = bucket.Client
	d.Storage = bucket
	return d, nil
}

// DepotPlace returns the team's depot, or else the one that the person has chosen, or nil. A choice that is not in the
// team's directory yet counts first.
func DepotPlace(c *command.Call) (*depot.Location, error) {
	p, err := KnownPlane(c)
	if err == nil && p.Team() != nil && !p.HasTeamChange(DepotChange) {
		if s := p.Team().Settings; s != nil && s.Depot != nil {
			return new(s.Depot.Place()), nil
		}
	}
	return DirsOf(c.Getenv).Depot()
}

var DepotChange = TeamChange{Kind: ChangeDepot}

// ChosenDepot returns a connection to the chosen depot, or nil. Orders work without a depot, so a failure is only a note.
func ChosenDepot(c *command.Call) (d *Depot) {
	place, err := DepotPlace(c)
	if err == nil && place != nil {
		d, err = DepotAt(c, *place)
	}
	if err != nil {
		c.Notef("fleet: cannot use the depot: %s", err)
	}
	return d
}
