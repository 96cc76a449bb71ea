package team

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os/user"
	"slices"
	"strconv"
	"strings"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// draft is a working copy of the team's entries, to which SavePendingChanges applies this workstation's pending changes.
// Each change touches only its own part of an entry. For example, renaming a machine does not also publish the user's
// personal link to it.
type draft struct {
	deps         Deps
	hostKeys     *hostkey.Store
	plane        *localstate.Plane
	linksByID    map[string]localstate.Link
	settings     teamdir.Settings
	machinesByID map[string]*teamdir.Machine
	// New names by machine ID. A user chose those in userChosenNames. Those in unconfirmedNames came from the machine or
	// the plane, so they are marked as unconfirmed.
	userChosenNames, unconfirmedNames map[string]string
	nameJustConfirmed                 map[string]bool // by machine ID; the user has just set or confirmed the name
}

func newDraft(deps Deps, accepted *teamdir.AcceptedState) (*draft, error) {
	state, err := deps.Dirs.State()
	if err != nil {
		return nil, err
	}

	links, err := linksByID(deps.Plane)
	d := &draft{deps: deps, hostKeys: hostkey.OpenStore(state), plane: deps.Plane, linksByID: links, machinesByID: map[string]*teamdir.Machine{}}
	d.nameJustConfirmed = map[string]bool{}
	d.userChosenNames = map[string]string{}
	d.unconfirmedNames = map[string]string{}
	if accepted.Settings != nil {
		d.settings = accepted.Settings.Value
	}

	for _, m := range accepted.AllMachines() {
		m.HostKeyPins = slices.Clone(m.HostKeyPins)
		m.Labels = maps.Clone(m.Labels)
		d.machinesByID[m.ID] = &m
	}

	return d, err
}

func (d *draft) apply(ctx context.Context, change localstate.TeamChange) error {
	switch change.Kind {
	case localstate.ChangePlane:
		return d.copyLocalPlane(ctx)
	case localstate.ChangeDepot:
		return d.copyChosenDepot()
	case localstate.ChangeLogins:
		d.settings.SyncAuthorizedKeys = change.On
		return nil
	case localstate.ChangePin:
		return d.copyHostKeyPin(change.SubjectMachineOrHost)
	}

	id := change.SubjectMachineOrHost
	if d.machinesByID[id] == nil {
		d.machinesByID[id] = &teamdir.Machine{ID: id}
	}

	m := d.machinesByID[id]
	if change.Kind == localstate.ChangeDeleted || m.Deleted { // a deletion is final, because the plane never reuses an ID
		if change.Kind == localstate.ChangeLabel {
			applyLabelChange(m, change)
		}
		*m = m.AsDeleted()
		return nil
	}

	audienceKey, err := d.plane.MachineKeys().AudienceKey(id)
	if err != nil {
		return err
	}

	link, linked := d.linksByID[id]
	switch change.Kind {
	case localstate.ChangeName:
		d.userChosenNames[id] = change.NameOrLabelKey
		d.nameJustConfirmed[id] = true
	case localstate.ChangeAudienceKey:
		m.AudienceKey = cmp.Or(audienceKey.Value, m.AudienceKey)
		d.proposeName(m, link, audienceKey)
	case localstate.ChangeKey:
		m.SigningKey, err = d.plane.MachineKeys().SigningKey(id)
	case localstate.ChangeJoin:
		m.JoinAudienceKey = change.Value
		m.JoinSigningKey = change.JoinSigningKey
	case localstate.ChangeLabel:
		applyLabelChange(m, change)
	case localstate.ChangeLink:
		m.AudienceKey = cmp.Or(m.AudienceKey, audienceKey.Value)
		d.proposeName(m, link, audienceKey)
		if linked {
			err = d.copyLinkAndPins(ctx, m, link)
		}
	}

	return err
}

func applyLabelChange(m *teamdir.Machine, change localstate.TeamChange) {
	if m.Labels == nil {
		m.Labels = map[string]string{}
	}
	m.Labels[change.NameOrLabelKey] = change.Value
	if !change.On {
		delete(m.Labels, change.NameOrLabelKey)
	}
	if len(m.Labels) == 0 {
		m.Labels = nil // compare equal to a parsed entry without labels
	}
}

func (d *draft) copyLocalPlane(ctx context.Context) error {
	pin, err := localstate.ActiveRootPin(ctx, d.plane.URL(), d.plane.RootsPEM())
	d.settings.PlaneURL = d.plane.URL()
	d.settings.PlaneCAPin = cmp.Or(pin, planeclient.SystemRoots)
	return err
}

func (d *draft) copyChosenDepot() error {
	chosen, err := d.deps.Dirs.SavedDepotLocation()
	d.settings.Depot = (*teamdir.Depot)(chosen)
	return err
}

// copyHostKeyPin copies the user's host key pin for a host into every entry that connects to or through that host. If the user
// has removed the pin, it clears the pin in those entries.
func (d *draft) copyHostKeyPin(host string) error {
	name, chain, _ := strings.Cut(host, hostkey.ChainSeparator)
	own, err := d.hostKeys.OwnPins(hostkey.ServerID{Name: name, JumpChain: chain})
	if err != nil {
		return err
	}

	for _, m := range d.machinesByID {
		for i, pin := range m.HostKeyPins {
			if pin.Host == name && pin.ViaJumpHosts == chain {
				m.HostKeyPins[i].Key = firstPinKeyLine(own)
			}
		}
	}

	return nil
}

func firstPinKeyLine(pins []hostkey.Pin) string {
	if len(pins) == 0 {
		return ""
	}
	return pins[0].Type + " " + pins[0].Key
}

// copyLinkAndPins copies the user's link, and the pins of every host on its route, into a machine's entry. If the link would
// not work for colleagues, it prints why and leaves the entry unchanged.
func (d *draft) copyLinkAndPins(ctx context.Context, m *teamdir.Machine, l localstate.Link) error {
	deps := d.deps
	flags, err := sshconfig.ParseFlags(l.SSHArgs)
	if err != nil {
		return err
	}

	route, err := localstate.SSHResolver(deps.Dirs.Getenv).ResolveChain(ctx, l.Host, flags)
	var shared *teamdir.Link
	if err == nil {
		shared, err = toSharedLink(l, route, deps.Dirs.Getenv("HOME"))
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		deps.Notef("fleet: not sharing the link for %s with the team: %s", m.DisplayName(), fault.Of(err).Msg)
		return nil
	}

	isAlreadyShared := m.Link != nil && m.Link.DescribeLocalProgram() == shared.DescribeLocalProgram()
	if shared.DescribeLocalProgram() != "" && !isAlreadyShared {
		deps.Notef("fleet: the link shared with the team for %s includes this command, which must not contain secrets: %s", m.DisplayName(), shared.DescribeLocalProgram())
	}

	m.Link = shared
	m.HostKeyPins = nil
	for _, hostKeyID := range ssh.HostKeyIDs(route) {
		own, ownErr := d.hostKeys.OwnPins(hostKeyID)
		teams, teamsErr := d.hostKeys.TeamPins(hostKeyID)
		if ownErr != nil {
			return ownErr
		}
		if teamsErr != nil {
			return teamsErr
		}
		m.HostKeyPins = append(m.HostKeyPins,
			teamdir.HostKeyPin{Host: hostKeyID.Name, ViaJumpHosts: hostKeyID.JumpChain, Key: firstPinKeyLine(append(own, teams...))})
	}

	return nil
}

// toSharedLink converts the user's link into one that colleagues can use. It resolves the user's SSH configuration into
// explicit values, and leaves out identity files. It fails if the link depends on the user's own files.
func toSharedLink(l localstate.Link, route *sshconfig.Chain, home string) (*teamdir.Link, error) {
	target := route.Target
	link := &teamdir.Link{Host: target.HostName, Port: target.Port, Account: target.User, HostKeyAlias: target.HostKeyAlias,
		DataDir: l.DataDir, RuntimeDir: l.RuntimeDir, ServiceScope: l.Scope, ServiceManager: l.ServiceManager}

	personal := ""
	if l.UsesSudo() {
		link.Account = l.Account
		personal = target.User
	}

	var jumps []string
	for _, hop := range route.Jumps {
		if hop.ProxyCommand != "" || hop.HostKeyAlias != "" {
			return nil, fmt.Errorf("the jump host %s depends on your SSH configuration", hop.Alias)
		}
		jumps = append(jumps, formatJumpHost(hop, personal))
	}

	link.Jump = strings.Join(jumps, ",")
	if len(jumps) == 0 {
		link.ProxyCommand = target.ProxyCommand
	}

	namesHome := func(text string) bool { return len(home) > 1 && strings.Contains(text, home+"/") }
	worksOnlyHere := target.ProxyPassesFD || namesHome(link.ProxyCommand)
	if link.ProxyCommand != "" && worksOnlyHere {
		return nil, errors.New("its ProxyCommand refers to a file in your home directory, or needs ProxyUseFdpass")
	}

	if t := target.Transport; t != nil {
		link.Transport = t.Name
		link.TransportOptions = t.Options
	}

	for key, value := range link.TransportOptions {
		if namesHome(value) {
			return nil, fmt.Errorf("its transport option %s refers to a file in your home directory", key)
		}
	}

	return link, link.Check()
}

// formatJumpHost formats a jump host for ssh -J. It omits the account name if that is the user's own, so that each
// colleague logs in under their own name. The user's own names are their local account and the argument "personal": the
// account that they log in to before sudo, or "" if the link does not use sudo.
func formatJumpHost(hop *sshconfig.Config, personal string) string {
	address := net.JoinHostPort(hop.HostName, strconv.Itoa(hop.Port))
	me, err := user.Current()
	isLocalAccount := err == nil && me.Username == hop.User
	if hop.User == personal || isLocalAccount {
		return address
	}
	return hop.User + "@" + address
}
