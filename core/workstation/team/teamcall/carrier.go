package teamcall

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/keyring"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

// carrier implements operator.Carrier, and remembers what one command has done with the depot. It is safe for concurrent use.
type carrier struct {
	call     *command.Call
	lastRead atomic.Pointer[teamdir.Accepted]

	mu     sync.Mutex
	edited *operator.Plane // whose directory the command may have changed
	failed error           // of the last exchange
	downAt time.Time       // when the depot has last failed to answer
	warned bool
}

type carrierKey struct{}

func carrierOf(c *command.Call) *carrier {
	if k, found := c.Context().Value(carrierKey{}).(*carrier); found {
		return k
	}
	return &carrier{call: c}
}

// session returns a session with the key that the command signs with.
func (k *carrier) session(p *operator.Plane) team.Session {
	var signKey string
	k.call.Bind(command.Flags{keyring.Flag(&signKey)})
	if signKey == "" && (p.Key() == "" || p.HasLimitedKey()) { // a member can have set the variable for artifacts
		signKey = k.call.Getenv("FLEET_SIGN_KEY")
	}
	return Session(k.call, p, signKey)
}

// downFor is how long a command does not wait again for a depot that has not answered.
const downFor = time.Minute

func (k *carrier) exchange(ctx context.Context, p *operator.Plane) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if time.Since(k.downAt) < downFor && !p.HasTeamChange(operator.DepotChange) {
		return k.failed
	}
	k.failed = team.Exchange(ctx, k.session(p))
	k.downAt = time.Time{}
	if errors.Is(k.failed, depot.ErrUnreachable) {
		k.downAt = time.Now()
	}
	return k.failed
}

// Fetch implements operator.Carrier.
func (k *carrier) Fetch(p *operator.Plane) {
	ctx := k.call.Context()
	err := k.exchange(ctx, p)
	k.mu.Lock()
	defer k.mu.Unlock()
	if err == nil || k.warned || ctx.Err() != nil {
		return
	}
	k.warned = true
	f := fault.Of(err)
	k.call.Notef("fleet: going on with this computer's copy of the team's directory: %s", f.Msg)
	if steps := f.Steps(); len(steps) > 0 {
		k.call.Notef("hint: %s", steps[0].Sentence())
	}
}

// FetchInvited implements operator.Carrier.
func (k *carrier) FetchInvited(invited invitation.Invitation, dir string) error {
	s := k.session(new(operator.Plane))
	s.Plane = nil
	return team.FetchInvited(k.call.Context(), s, invited, dir)
}

// SignPass implements operator.Carrier.
func (k *carrier) SignPass(p *operator.Plane, message []byte) ([]byte, error) {
	key := k.session(p).Key
	defer key.Close()
	return key.Sign(message, wire.NamespacePass)
}

// beforeEdit implements team.Session.BeforeEdit. A plane that does not answer shows nothing.
func (k *carrier) beforeEdit(ctx context.Context, p *operator.Plane) error {
	k.noteEdit(p)
	if !p.FollowsDepot() || p.Team().Chain.Withheld { // the editor reports that
		return nil
	}
	_, client, err := operator.Connect(k.call)
	if err != nil {
		return nil
	}
	defer client.Close()
	asking, cancel := context.WithTimeout(ctx, depot.ReserveWithin)
	defer cancel()
	if err := p.CheckLatestListOfTeam(asking, client, nil); err != asking.Err() {
		return err
	}
	return ctx.Err()
}

func (k *carrier) noteEdit(p *operator.Plane) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.edited = p
}

func (k *carrier) editedPlane() *operator.Plane {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.edited
}

// CodeUnstored means that a change is in force on this computer, and waits for the depot.
const CodeUnstored = "team_unstored"

// Store gives the depot what this computer has written for the team. If the caller goes on after CodeUnstored, the command
// ends with that error.
func Store(ctx context.Context, c *command.Call, p *operator.Plane) error {
	dirs := operator.DirsOf(c.Getenv)
	if team.Unstored(dirs, p.Team()) == 0 {
		return nil
	}
	k := carrierOf(c)
	k.noteEdit(p)
	err := k.exchange(ctx, p)
	switch {
	case team.Unstored(dirs, p.Team()) == 0:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case fault.CodeOf(err) == team.CodeForked:
		return err
	case err == nil:
		err = errors.New("the depot takes no change from this key")
	}
	return fault.New(fault.NotYet, CodeUnstored, "this computer keeps the change, but your team does not have it yet: %s", fault.Of(err).Msg).
		WithSteps(fault.Of(err).Steps()...).AddSteps(remedy.Fix("your next command stores it, such as", "team", "status"))
}

// StoreAgain is Store for a depot that has answered since the last attempt.
func StoreAgain(ctx context.Context, c *command.Call, p *operator.Plane) error {
	k := carrierOf(c)
	k.mu.Lock()
	k.downAt = time.Time{}
	k.mu.Unlock()
	return Store(ctx, c, p)
}

// announceMove tells the depot that a team has left, because the colleagues still ask there.
func (k *carrier) announceMove(ctx context.Context, p *operator.Plane, from depot.Location) {
	if err := team.ExchangeAt(ctx, k.session(p), from); err != nil {
		k.call.Notef("fleet: the former depot cannot tell your colleagues, so each of them must run this command too: %s", fault.Of(err).Msg)
	}
	k.call.Notef("fleet: each job needs a new file, from: fleet team add NAME --invite FILE")
	if !p.Team().Mode().InDepot() {
		k.call.Notef("fleet: without a built-in depot, share %s through git", p.Team().Dir)
	}
}

// fetchAfterFailure looks in the depot after a link has failed, because a colleague may have changed it or its host's key.
func fetchAfterFailure(c *command.Call, failure error) {
	f, is := errors.AsType[*fault.Error](failure)
	if !is || strings.HasPrefix(f.Code, "plane_") || f.Exit != fault.Unreachable && !strings.HasPrefix(f.Code, "host_key") {
		return
	}
	before, err := operator.KnownPlane(c)
	if err != nil || !before.Team().Mode().InDepot() {
		return
	}
	operator.FetchTeam(c)
	if after, err := operator.KnownPlane(c); err == nil && after.Team().Mode().InDepot() && after.Team().Revision != before.Team().Revision {
		c.Notef("fleet: colleagues have changed the team's machines, so the command may work if you run it again")
	}
}

// ExchangeError returns why the command's last exchange of the team's directory with the depot has failed, or nil.
func ExchangeError(c *command.Call) error {
	k := carrierOf(c)
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.failed
}

// Fetch gets what colleagues have changed since the command began. A failure is only a warning.
func Fetch(c *command.Call, p *operator.Plane) { carrierOf(c).Fetch(p) }
