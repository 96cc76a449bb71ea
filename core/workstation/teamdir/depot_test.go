package teamdir

import (
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/server"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// testDepot gives each computer its connection.
type testDepot interface{ remoteFor(c *computer) DepotRemote }

// honestDepot is the built-in depot.
type honestDepot struct {
	client *depot.Client
	team   string
	ahead  atomic.Int64 // how far its clock is ahead
}

// startDepot returns a depot that has the list of a computer.
func startDepot(c *computer) *honestDepot {
	t := c.t
	d := &honestDepot{team: c.read().MemberList.TeamID}
	dir := t.TempDir()
	must(t, os.WriteFile(dir+"/signers", []byte(c.line()), 0o600))
	now := func() time.Time { return time.Now().Add(time.Duration(d.ahead.Load())) }
	s, err := server.Open(server.Config{DataDir: dir + "/data", SignersFile: dir + "/signers", LimitBytes: 1 << 30, Log: slog.New(slog.DiscardHandler), Now: now})
	must(t, err)

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	served := make(chan error)
	go func() { served <- s.Serve(t.Context(), listener) }()

	d.client = depot.NewClient("https://"+listener.Addr().String(), s.Pin(), depot.Route{})
	t.Cleanup(func() {
		d.client.Close()
		must(t, <-served)
		s.Close()
	})

	given := c.accepted.Chain.ListsToSend
	must(t, d.as(c).SendMemberList(t.Context(), given.TeamListWithUpdate(given.InitialUpdate()).Format(), c.signIn(wire.NamespaceDepotTeam)))
	return d
}

func (c *computer) signIn(namespace string) func([]byte) ([]byte, error) {
	return func(message []byte) ([]byte, error) { return c.Sign(message, namespace) }
}

func (d *honestDepot) as(c *computer) depot.BuiltIn {
	return depot.BuiltIn{Client: d.client, Pass: &depot.Pass{Team: d.team, Sign: c.signIn(wire.NamespacePass), SaveToken: func(secret.Text) error { return nil }}}
}

func (d *honestDepot) remoteFor(c *computer) DepotRemote { return d.as(c) }

// dishonestDepot takes everything from everybody. At each request, it claims to have only what shows() leaves.
type dishonestDepot struct {
	packs []depot.DirectoryPack
	shows func(packs []depot.DirectoryPack) []depot.DirectoryPack // can be nil
}

type dishonestRemote struct {
	*dishonestDepot
	caller *computer
}

func (d *dishonestDepot) remoteFor(c *computer) DepotRemote { return dishonestRemote{d, c} }

// ReadDirectoryPage names the caller's own list, so that the caller stores all that it can.
func (r dishonestRemote) ReadDirectoryPage(context.Context, string, string) (depot.DirectoryPage, error) {
	page := depot.DirectoryPage{ListDigest: r.caller.accepted.View.ListDigest, Cursor: "any", CursorRestarted: true, CallerMayStore: true}
	packs := slices.Clone(r.packs)
	if r.shows != nil {
		packs = r.shows(packs)
	}
	for _, pack := range packs {
		text, err := json.Marshal(pack)
		must(r.caller.t, err)
		page.Packs = append(page.Packs, text)
	}
	return page, nil
}

func (r dishonestRemote) AddToDirectory(_ context.Context, deposit depot.DirectoryDeposit) error {
	if deposit.Pack != nil {
		r.packs = append(r.packs, *deposit.Pack)
	}
	return nil
}

func (c *computer) use(d testDepot) {
	state := c.t.TempDir()
	c.mirror = &Mirror{Dir: c.dir, LedgerPath: filepath.Join(state, "ledger"), Outbox: Outbox(filepath.Join(state, "outbox")), Remote: d.remoteFor(c),
		PrivateKeys: func() ([]*depot.AgeKey, error) { return append([]*depot.AgeKey{c.own}, c.teamKeys...), nil }}
}

// exchange does what a command does, except for joining forks.
func (c *computer) exchange() error {
	if err := c.mirror.Fetch(c.t.Context()); err != nil {
		return err
	}
	c.read()
	_, err := c.mirror.Upload(c.t.Context(), c.accepted)
	return err
}

// moveTo upgrades the team of an administrator, and lets the others fetch that.
func (c *computer) moveTo(d testDepot, others ...*computer) {
	c.use(d)
	w := c.writer()
	must(c.t, c.mirror.Outbox.AddAllAcceptedFiles(w.Accepted))
	must(c.t, w.Upgrade(teamlist.CarrierDepot))
	must(c.t, c.exchange())
	for _, other := range others {
		other.use(d)
		must(c.t, other.exchange())
	}
}

// hasText reports whether a change in the computer's directory has a text, also one that the computer refuses.
func (c *computer) hasText(text string) bool {
	found, err := listFileNames(c.dir, MachinesDir)
	must(c.t, err)
	return slices.ContainsFunc(found, func(name string) bool {
		f, _ := readNormalizedFile(c.dir, filepath.Join(MachinesDir, name), maxChangeBytes)
		return strings.Contains(string(f), text)
	})
}

func renaming(name string) func(*Machine) { return func(m *Machine) { m.Name = name } }

// invite returns the new computer of a member, with an invitation.
func (c *computer) invite(d testDepot, name string) *computer {
	invited := newComputer(c.t, name)
	key, err := depot.NewAgeKey()
	must(c.t, err)
	_, listed := c.read().KeyHolder(invited.fingerprint())
	must(c.t, c.writer().RecordInvitation([]Key{*listed}, key.PublicKey(), time.Now()))
	must(c.t, c.exchange())
	invited.accepted = InitialAcceptedState(c.accepted.View.ListDigest)
	invited.use(d)
	invited.mirror.InvitationKey = key
	return invited
}
