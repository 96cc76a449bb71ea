package localstate

import (
	"slices"
	"testing"

	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/teamdir"
)

const teamMachineID = "m_aaaaaaaaaaaaaaaaaaaaaaaaaa"

type planeWithTeam struct {
	*Plane
	t *testing.T
}

func newPlaneWithTeam(t *testing.T) planeWithTeam {
	p := planeWithTeam{&Plane{dir: t.TempDir()}, t}
	if err := writeJSON(p.filePath(teamChoiceFile), TeamSettings{}); err != nil {
		t.Fatal(err)
	}
	return p
}

func entryAt(host string) teamdir.Machine {
	return teamdir.Machine{ID: teamMachineID, Name: "web", AudienceKey: "of-the-team", Link: &teamdir.Link{Host: host, Account: "ops",
		DataDir: "/var/lib/fleet-agent/ops", RuntimeDir: "/run/fleet-agent/ops", ServiceManager: "systemd"}}
}

// wantAfter applies the entries, and compares the destination of the link. An empty "want" means no link.
func (p planeWithTeam) wantAfter(entries []teamdir.Machine, want ...string) {
	p.t.Helper()
	if err := p.TeamEntries().mergeIntoLocalState(p.t.Context(), TeamSettings{}, entries); err != nil {
		p.t.Fatal(err)
	}

	links, err := p.Links().All()
	var got []string
	for _, l := range links {
		got = l.DestinationArgs()
	}
	if err != nil || !slices.Equal(got, want) {
		p.t.Errorf("want the link %q, got %q: %v", want, got, err)
	}
}

func (p planeWithTeam) link(host string, args ...string) {
	if err := p.Links().Save(p.t.Context(), Link{MachineID: teamMachineID, Host: host, SSHArgs: args}); err != nil {
		p.t.Fatal(err)
	}
}

func TestOwnLinkStaysUntilTeamsLinkChanges(t *testing.T) {
	p := newPlaneWithTeam(t)
	p.link("my-alias", "-i", "/my/key", "-p", "2222")
	p.wantAfter([]teamdir.Machine{entryAt("a")}, "my-alias", "-i", "/my/key", "-p", "2222")
	p.wantAfter([]teamdir.Machine{entryAt("b")}, "my-alias", "-i", "/my/key", "-p", "2222") // the link is not saved yet
	p.TeamChangeQueue().Remove(TeamChange{Kind: ChangeLink, SubjectMachineOrHost: teamMachineID})
	p.wantAfter([]teamdir.Machine{entryAt("b")}, "my-alias", "-i", "/my/key", "-p", "2222")
	p.wantAfter([]teamdir.Machine{entryAt("c")}, "ops@c", "-i", "/my/key")
}

func TestTeamsLinkAndAddressGoWithTheirEntry(t *testing.T) {
	for name, last := range map[string][]teamdir.Machine{"deleted": {{ID: teamMachineID, Deleted: true}}, "dropped": nil} {
		p := newPlaneWithTeam(t)
		p.wantAfter([]teamdir.Machine{entryAt("a")}, "ops@a")
		if a, _ := p.MachineKeys().AudienceKey(teamMachineID); a.Value != "of-the-team" || a.MachineName != "web" {
			t.Errorf("the team's address is not used: %+v", a)
		}
		p.wantAfter(last)
		if a, _ := p.MachineKeys().AudienceKey(teamMachineID); a.Value != "" {
			t.Errorf("%s: the address stays: %+v", name, a)
		}
	}
}

func TestChangedProxyCommandNeedsNewConfirmation(t *testing.T) { // R46
	p := newPlaneWithTeam(t)
	entry := entryAt("a")
	entry.Link.ProxyCommand = "relay 100%"

	choice := TeamSettings{AllowedRiskyLinkParts: []string{"relay 100%"}}
	if err := p.TeamEntries().mergeIntoLocalState(t.Context(), choice, []teamdir.Machine{entry}); err != nil {
		t.Fatal(err)
	}

	if links, _ := p.Links().All(); len(links) != 1 || !slices.Equal(links[0].SSHArgs, []string{"-o", "ProxyCommand=relay 100%%"}) {
		t.Errorf("the confirmed command is not used: %+v", links)
	}

	entry.Link.ProxyCommand = "something else"
	if err := p.TeamEntries().mergeIntoLocalState(t.Context(), choice, []teamdir.Machine{entry}); err != nil {
		t.Fatal(err)
	}

	if links, _ := p.Links().All(); len(links) != 0 {
		t.Errorf("an unconfirmed command is used: %+v", links)
	}
}

func TestTeamsTransportNeedsConfirmationOfItsOptions(t *testing.T) { // R46
	p := newPlaneWithTeam(t)
	entry := entryAt("a")
	entry.Link.Transport = "socks5"
	entry.Link.TransportOptions = map[string]string{"proxy": "gate:1080"}
	p.wantAfter([]teamdir.Machine{entry})

	choice := TeamSettings{AllowedRiskyLinkParts: []string{entry.Link.DescribeLocalProgram()}}
	if err := p.TeamEntries().mergeIntoLocalState(t.Context(), choice, []teamdir.Machine{entry}); err != nil {
		t.Fatal(err)
	}
	want := []string{"--transport", "socks5", "--transport-option", "proxy=gate:1080"}
	if links, _ := p.Links().All(); len(links) != 1 || !slices.Equal(links[0].SSHArgs, want) {
		t.Errorf("the confirmed transport is not used: %+v", links)
	}
	entry.Link.TransportOptions["password-file"] = "/etc/secret"
	if err := p.TeamEntries().mergeIntoLocalState(t.Context(), choice, []teamdir.Machine{entry}); err != nil {
		t.Fatal(err)
	}
	if links, _ := p.Links().All(); len(links) != 0 {
		t.Errorf("an unconfirmed option is used: %+v", links)
	}
}

func TestLinkKeepsFormerNameUntilItIsTaken(t *testing.T) { // R56
	for _, c := range []struct {
		name          string
		other         teamdir.Machine
		labels        map[string]string
		unsaved, want bool
	}{
		{name: "free", want: true},
		{name: "free, with an unsaved link", unsaved: true, want: true},
		{name: "of a machine that was deleted earlier", other: teamdir.Machine{Name: "web", Deleted: true}, want: true},
		{name: "taken", other: teamdir.Machine{Name: "web"}},
		{name: "replaced", labels: map[string]string{naming.ReplacedByLabel: "web"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newPlaneWithTeam(t)
			entry := entryAt("a")
			p.wantAfter([]teamdir.Machine{entry}, "ops@a")
			if c.unsaved {
				p.TeamChangeQueue().Queue(TeamChange{Kind: ChangeLink, SubjectMachineOrHost: teamMachineID})
			}

			entry.Name = "shop"
			entry.Labels = c.labels
			c.other.ID = "m_other"
			p.wantAfter([]teamdir.Machine{entry, c.other}, "ops@a")
			if _, got := p.Links().FindByFormerName("web"); got != c.want || !p.Links().Has("shop") {
				t.Errorf("former name: got %v, want %v; new name: got %v", got, c.want, p.Links().Has("shop"))
			}
		})
	}
}
