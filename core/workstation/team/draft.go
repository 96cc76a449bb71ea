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

// draft is a team's entries with this computer's changes. A change replaces only the part of an entry that it
// concerns, so a rename does not publish a personal link.
type draft struct {
	session  Session
	pins     *hostkey.Store
	plane    *localstate.Plane
	links    map[string]localstate.Link
	settings teamdir.Settings
	machines map[string]*teamdir.Machine
	// The new names, by ID. A person has chosen those in "given", and a machine or the plane those in "claimed".
	given, claimed map[string]string
	confirmed      map[string]bool // the person has just typed the name
}

func newDraft(s Session, accepted *teamdir.Accepted) (*draft, error) {
	state, err := s.Dirs.State()
	if err != nil {
		return nil, err
	}
	links, err := linksByID(s.Plane)
	d := &draft{session: s, pins: hostkey.OpenStore(state), plane: s.Plane, links: links, machines: map[string]*teamdir.Machine{}}
	d.confirmed = map[string]bool{}
	d.given = map[string]string{}
	d.claimed = map[string]string{}
	if accepted.Settings != nil {
		d.settings = accepted.Settings.Value
	}
	for _, m := range accepted.All() {
		m.Pins = slices.Clone(m.Pins)
		m.Labels = maps.Clone(m.Labels)
		d.machines[m.ID] = &m
	}
	return d, err
}

func (d *draft) apply(ctx context.Context, change localstate.TeamChange) error {
	switch change.Kind {
	case localstate.ChangePlane:
		return d.setPlane(ctx)
	case localstate.ChangeDepot:
		return d.setDepot()
	case localstate.ChangeLogins:
		d.settings.AuthorizedKeys = change.On
		return nil
	case localstate.ChangePin:
		return d.setPin(change.Subject)
	}
	id := change.Subject
	if d.machines[id] == nil {
		d.machines[id] = &teamdir.Machine{ID: id}
	}
	m := d.machines[id]
	if change.Kind == localstate.ChangeDeleted || m.Deleted { // a plane never uses an ID again
		*m = teamdir.Machine{Header: m.Header, ID: id, Name: m.Name, Deleted: true}
		return nil
	}
	address, err := d.plane.Machines().Address(id)
	if err != nil {
		return err
	}
	link, linked := d.links[id]
	switch change.Kind {
	case localstate.ChangeName:
		d.given[id] = change.Name
		d.confirmed[id] = true
	case localstate.ChangeAddress:
		m.Address = cmp.Or(address.Value, m.Address)
		d.offerName(m, link, address)
	case localstate.ChangeKey:
		m.Key, err = d.plane.Machines().Key(id)
	case localstate.ChangeJoin:
		m.JoinAddress = change.Value
		m.JoinKey = change.Key
	case localstate.ChangeLabel:
		setLabel(m, change)
	case localstate.ChangeLink:
		m.Address = cmp.Or(m.Address, address.Value)
		d.offerName(m, link, address)
		if linked {
			err = d.setLink(ctx, m, link)
		}
	}
	return err
}

func setLabel(m *teamdir.Machine, change localstate.TeamChange) {
	if m.Labels == nil {
		m.Labels = map[string]string{}
	}
	m.Labels[change.Name] = change.Value
	if !change.On {
		delete(m.Labels, change.Name)
	}
	if len(m.Labels) == 0 {
		m.Labels = nil // as in an entry that was read
	}
}

func (d *draft) setPlane(ctx context.Context) error {
	pin, err := localstate.CurrentPin(ctx, d.plane.URL(), d.plane.RootsPEM())
	d.settings.Plane = d.plane.URL()
	d.settings.Pin = cmp.Or(pin, planeclient.SystemRoots)
	return err
}

func (d *draft) setDepot() error {
	chosen, err := d.session.Dirs.Depot()
	d.settings.Depot = (*teamdir.Depot)(chosen)
	return err
}

// setPin copies the person's pin of a host into every entry whose route includes that host. If the person has no pin, it
// clears the entries' pin.
func (d *draft) setPin(host string) error {
	name, chain, _ := strings.Cut(host, hostkey.Via)
	own, err := d.pins.OwnPins(hostkey.Server{Name: name, Chain: chain})
	if err != nil {
		return err
	}
	for _, m := range d.machines {
		for i, pin := range m.Pins {
			if pin.Host == name && pin.Via == chain {
				m.Pins[i].Key = keyLine(own)
			}
		}
	}
	return nil
}

func keyLine(pins []hostkey.Pin) string {
	if len(pins) == 0 {
		return ""
	}
	return pins[0].Type + " " + pins[0].Key
}

// setLink puts a link and the pins along its route into an entry. A link that others cannot use stays personal.
func (d *draft) setLink(ctx context.Context, m *teamdir.Machine, l localstate.Link) error {
	s := d.session
	flags, err := sshconfig.FlagsOf(l.SSHArgs)
	if err != nil {
		return err
	}
	route, err := localstate.SSHResolver(s.Dirs.Getenv).Chain(ctx, l.Host, flags)
	var shared *teamdir.Link
	if err == nil {
		shared, err = sharedLink(l, route, s.Dirs.Getenv("HOME"))
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		s.Notef("fleet: not sharing the link for %s with the team: %s", m.Label(), fault.Of(err).Msg)
		return nil
	}
	if shared.Program() != "" && (m.Link == nil || m.Link.Program() != shared.Program()) {
		s.Notef("fleet: the link shared with the team for %s includes this command, which must not contain secrets: %s", m.Label(), shared.Program())
	}
	m.Link = shared
	m.Pins = nil
	for _, place := range ssh.PlacesOf(route) {
		own, ownErr := d.pins.OwnPins(place)
		teams, teamsErr := d.pins.TeamPins(place)
		if err := cmp.Or(ownErr, teamsErr); err != nil {
			return err
		}
		m.Pins = append(m.Pins, teamdir.Pin{Host: place.Name, Via: place.Chain, Key: keyLine(append(own, teams...))})
	}
	return nil
}

// sharedLink returns a link as the person's SSH configuration resolves it, without the person's keys and files.
func sharedLink(l localstate.Link, route *sshconfig.Chain, home string) (*teamdir.Link, error) {
	target := route.Target
	link := &teamdir.Link{Host: target.HostName, Port: target.Port, Account: target.User, HostKeyAlias: target.HostKeyAlias,
		DataDir: l.DataDir, RuntimeDir: l.Runtime, Scope: l.Scope, Manager: l.Manager}
	personal := ""
	if l.Sudo() {
		link.Account = l.Account
		personal = target.User
	}
	var jumps []string
	for _, hop := range route.Jumps {
		if hop.ProxyCommand != "" || hop.HostKeyAlias != "" {
			return nil, fmt.Errorf("the jump host %s depends on your SSH configuration", hop.Alias)
		}
		jumps = append(jumps, jumpOf(hop, personal))
	}
	link.Jump = strings.Join(jumps, ",")
	if len(jumps) == 0 {
		link.ProxyCommand = target.ProxyCommand
	}
	namesHome := func(text string) bool { return len(home) > 1 && strings.Contains(text, home+"/") }
	if link.ProxyCommand != "" && (target.ProxyFD || namesHome(link.ProxyCommand)) {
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

// jumpOf returns a jump host for ssh -J. It omits the account if that is the person's local user name or "personal",
// so that each colleague uses their own account.
func jumpOf(hop *sshconfig.Config, personal string) string {
	address := net.JoinHostPort(hop.HostName, strconv.Itoa(hop.Port))
	if me, err := user.Current(); hop.User == personal || (err == nil && me.Username == hop.User) {
		return address
	}
	return hop.User + "@" + address
}
