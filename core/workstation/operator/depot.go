package operator

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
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
func (d Dirs) Depot() (*depot.Place, error) {
	path, err := d.stateFile(depotFile)
	if errors.Is(err, errNoState) {
		return nil, nil
	}
	var place *depot.Place
	if err == nil {
		err = durable.ReadJSON(path, &place)
	}
	return place, err
}

// KeepDepot stores the choice of a depot.
func (d Dirs) KeepDepot(place depot.Place) error {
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
}

// Close closes the idle connections. d may be nil.
func (d *Depot) Close() {
	if d != nil {
		d.Storage.Close()
	}
}

// DepotFault gives an error of a depot its exit code and its hint. It returns other errors unchanged.
func DepotFault(err error) error {
	switch {
	case errors.As(err, new(*fault.Error)):
		return err
	case errors.Is(err, depot.ErrPin):
		return fault.New(fault.Refused, "depot_pin", "%w", err).WithHint("if the depot has a new certificate, run fleet depot use with its pin")
	case errors.Is(err, depot.ErrUnreachable):
		return fault.New(fault.Unreachable, "depot_unreachable", "%w", err)
	case errors.As(err, new(*depot.Refusal)):
		return fault.New(fault.Refused, "depot_refused", "%w", err)
	}
	return err
}
