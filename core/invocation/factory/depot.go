package factory

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// DepotLocation returns the team's depot, or else the one that the user chose, or nil. If the user's choice is still
// waiting to be saved to the team, it takes precedence.
func (f *Factory) DepotLocation() (*depot.Location, error) {
	p, err := f.planeWithoutRootFetch()
	if err == nil && p.Team() != nil && !p.TeamChangeQueue().Has(localstate.DepotChange) {
		if s := p.Team().Settings; s != nil && s.Depot != nil {
			return new(s.Depot.Location()), nil
		}
	}
	return f.Dirs.SavedDepotLocation()
}

// HasChosenDepot reports whether the team or the user has chosen a depot, even if fleet cannot use it now.
func (f *Factory) HasChosenDepot() bool {
	location, err := f.DepotLocation()
	return err != nil || location != nil
}

// OpenChosenDepot returns a connection to the chosen depot, or nil. Orders work without a depot, so a failure is only a note.
func (f *Factory) OpenChosenDepot() (d *localstate.Depot) {
	location, err := f.DepotLocation()
	if err == nil && location != nil {
		d, err = f.OpenDepot(*location)
	}
	if err != nil {
		f.rootCall.Notef("fleet: cannot use the depot: %s", err)
	}
	return d
}

// DepotUsage returns how full the chosen depot is. It returns nil and no error unless that is a built-in depot.
func (f *Factory) DepotUsage(ctx context.Context) (*depot.Usage, error) {
	location, err := f.DepotLocation()
	if err != nil || location == nil || location.Bucket != "" {
		return nil, nil
	}
	usage, err := f.DepotUsageAt(ctx, *location)
	if err != nil {
		cmdflags.Verbosef(f.rootCall.Call, "cannot get the depot's usage: %v", err)
		return nil, err
	}
	return &usage, nil
}

// DepotUsageAt asks a built-in depot how full it is, with the shares of the team's limited keys.
func (f *Factory) DepotUsageAt(ctx context.Context, location depot.Location) (depot.Usage, error) {
	var team *teamdir.View
	if p, err := f.planeWithoutRootFetch(); err == nil {
		team = p.Team()
	}
	return localstate.DepotUsage(ctx, depot.BuiltIn{Client: f.DepotClient(location)}, team)
}

// OpenDepot returns a depot with this workstation's keys for it. The caller must close it. It does not connect yet.
func (f *Factory) OpenDepot(location depot.Location) (*localstate.Depot, error) {
	var access localstate.DepotAccess
	if location.Bucket == "" {
		access.Client = f.DepotClient(location)
	}
	if p, err := f.planeWithoutRootFetch(); err == nil { // a depot also works without a plane
		access.Team = p.Team()
		access.SignPass = func(message []byte) ([]byte, error) { return f.signDepotPassRequest(p, message) }
	}
	return localstate.OpenDepot(f.Dirs, location, access)
}

// signDepotPassRequest signs the request for a depot pass. If the caller has only a token and no key, it reports missing permission
// rather than a usage error.
func (f *Factory) signDepotPassRequest(p *localstate.Plane, message []byte) ([]byte, error) {
	key := f.depotKeyTeamDeps(p).SigningKey
	defer key.Close()
	signature, err := key.Sign(message, wire.NamespacePass)
	if cause := fault.Of(err); cause != nil && cause.ExitStatus == fault.Usage && f.Identity.HasAutomationToken() {
		return nil, fault.New(fault.Refused, cause.Code, "the depot accepts only the team's keys, not tokens: %w", err).
			WithSteps(remedy.Fix("to give the job a key", "team", "add", "NAME", "--key", "FILE", "--view", "--invite", "FILE").AsAdmin().WithPlaceholder())
	}
	return signature, err
}

// RelayDepotLocation returns the depot for relayed connections. That is the chosen depot if it is built in, or else the
// separate relay depot. If there is none, it returns the S3 bucket, which cannot relay, or nil.
func (f *Factory) RelayDepotLocation() (*depot.Location, error) {
	location, err := f.DepotLocation()
	if err != nil {
		return nil, err
	}
	if location != nil && location.Bucket == "" {
		return location, nil
	}
	beside, err := f.Dirs.RelayDepot()
	return cmp.Or(beside, location), err
}
