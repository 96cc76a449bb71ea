package ssh

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
)

// jumpLoginInputs is everything that decides how fleet reaches a jump host, logs in there and recognizes it. Connections share
// a login only if all of it is equal, so that no connection uses a login that it could not have made itself.
type jumpLoginInputs struct {
	Before     string // the digest of the previous jump host's login
	Config     *sshconfig.Config
	Environ    []string // of the ProxyCommand
	Dir        string
	Pins       []hostkey.Pin
	Algorithms []string
}

func (l jumpLoginInputs) digest() (string, error) {
	h := sha256.New()
	err := json.NewEncoder(h).Encode(l)
	return hex.EncodeToString(h.Sum(nil)), err
}

// computeHopDigests sets hop.sharedLoginDigest and hop.refusalCacheKey of each jump host.
func (h *transportHost) computeHopDigests() error {
	chain := h.route.Chain
	var before hop
	for _, one := range h.jumpHosts {
		algorithms, _ := one.peer.HostKeyAlgorithms() // the transport gets the error when it asks for them
		login := jumpLoginInputs{Before: before.sharedLoginDigest, Config: one.conf, Environ: chain.ProxyEnviron,
			Dir: chain.ProxyDir, Pins: one.peer.pins, Algorithms: algorithms}
		account := jumpLoginInputs{Before: before.refusalCacheKey, Config: one.conf}
		var loginErr, accountErr error
		one.sharedLoginDigest, loginErr = login.digest()
		one.refusalCacheKey, accountErr = account.digest()
		if err := errors.Join(loginErr, accountErr); err != nil {
			return err
		}
		before.sharedLoginDigest, before.refusalCacheKey = one.sharedLoginDigest, one.refusalCacheKey
	}

	return nil
}

// jumpRefusalTTL is how long a command does not try a jump host again after a refusal. With its defaults, fail2ban bans
// an address after five failures in ten minutes.
const jumpRefusalTTL = 3 * time.Minute

// RefusalCache remembers the jump hosts that have refused a command's login, or whose host key has changed. The command's
// other connections then fail with the same code and hint, without contacting the jump host. The next command tries again,
// because the person may have removed the cause. The zero value is ready to use.
type RefusalCache struct {
	mu                  sync.Mutex
	refusals            map[refusalKey]refusal
	promptTurnByCommand map[string]chan struct{} // closed when the turn ends
}

type refusalKey struct{ commandID, loginKey string }

type refusal struct {
	err       fault.Error
	refusedAt time.Time
	ttl       time.Duration
}

func (r refusal) expired() bool { return time.Since(r.refusedAt) > r.ttl }

// CommandRefusals is one command's part of RefusalCache. The zero value remembers nothing.
type CommandRefusals struct {
	cache     *RefusalCache
	commandID string
}

// ForCommand returns the refusals of a command. If the command's ID is empty, nothing is remembered.
func (r *RefusalCache) ForCommand(command string) CommandRefusals {
	if command == "" {
		return CommandRefusals{}
	}
	return CommandRefusals{r, command}
}

func (c CommandRefusals) rememberHop(one *hop, err error) {
	c.remember(one.refusalCacheKey, err, jumpRefusalTTL)
}

func (c CommandRefusals) remember(account string, err error, ttl time.Duration) {
	r := c.cache
	if r == nil {
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	maps.DeleteFunc(r.refusals, func(_ refusalKey, old refusal) bool { return old.expired() })
	if r.refusals == nil {
		r.refusals = map[refusalKey]refusal{}
	}

	key := refusalKey{c.commandID, account}
	if _, known := r.refusals[key]; !known {
		r.refusals[key] = refusal{*fault.Of(err), time.Now(), ttl}
	}
}

func (c CommandRefusals) find(account string) *fault.Error {
	r := c.cache
	if r == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	last, known := r.refusals[refusalKey{c.commandID, account}]
	if !known || last.expired() {
		return nil
	}
	return &last.err
}

// errorForHop returns the remembered error of a jump host, or nil.
func (c CommandRefusals) errorForHop(one *hop) error {
	last := c.find(one.refusalCacheKey)
	if last == nil {
		return nil
	}
	cause := strings.TrimPrefix(last.Msg, fmt.Sprintf("cannot log in to %s: ", one.conf))
	cause = strings.TrimPrefix(cause, one.String()+": ")
	return fault.New(last.ExitStatus, last.Code, "%s was not retried after this error: %s", one, cause).WithHint("%s", last.Hint)
}

// awaitPromptTurn waits until no other login of the command has an answer that a server may still reject (see proxyPromptRelay).
func (c CommandRefusals) awaitPromptTurn(ctx context.Context) (end func(), err error) {
	r := c.cache
	if r == nil {
		return func() {}, nil
	}

	r.mu.Lock()
	for r.promptTurnByCommand[c.commandID] != nil {
		other := r.promptTurnByCommand[c.commandID]
		r.mu.Unlock()
		select {
		case <-other:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		r.mu.Lock()
	}
	defer r.mu.Unlock()

	if r.promptTurnByCommand == nil {
		r.promptTurnByCommand = map[string]chan struct{}{}
	}
	r.promptTurnByCommand[c.commandID] = make(chan struct{})
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		close(r.promptTurnByCommand[c.commandID])
		delete(r.promptTurnByCommand, c.commandID)
	}, nil
}
