package wire

import (
	"fmt"
	"time"
)

// A relay is an SSH connection between a person and a machine, which both dial a depot (R50).
const (
	// RelayIdleTimeout is how long a relay lasts after its last use.
	RelayIdleTimeout = 5 * time.Minute
	// RelayLifetime is how long a relay lasts at most.
	RelayLifetime = 8 * time.Hour
	// RelaySubcommand is the command of a relay's order, and the argument with which fleet-plugins holds a relay.
	RelaySubcommand = "meeting"
	// HeaderRelay has the session of a relay. The relay adds it to each request that it passes to mint.sock.
	HeaderRelay = "Fleet-Meeting"
)

// OrderRelay tells a machine where to meet a person. It is part of the signed and sealed order.
type OrderRelay struct {
	Place         RelayPlace `json:"place"`
	AuthorizedKey string     `json:"key"` // the only key that can log in, in the format of authorized_keys
	// AuthoritySeed is the seed of an ed25519 key with which the machine certifies its host key. Only the machine can read the
	// order, so the certificate proves the host key to a computer that has not recorded it yet.
	AuthoritySeed []byte     `json:"authority"`
	SigningPerson string     `json:"person"` // the signer's name at the plane
	Until         HashedTime `json:"until"`  // the relay ends at this time, or RelayLifetime after its start
}

// RelayPlace is the right of one party to wait at a place of the built-in depot.
type RelayPlace struct {
	DepotURL string `json:"url"`
	DepotPin string `json:"pin"`
	Name     string `json:"name"`
	Token    string `json:"token"`
}

// Format implements fmt.Formatter, because the token is a secret.
func (RelayPlace) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[meeting place]") }

// hasValidRelay reports whether an order with a relay asks for nothing else.
func (o *Order) hasValidRelay() bool {
	m := o.Relay
	hasPlace := m.Place.DepotURL != "" && m.Place.DepotPin != "" && m.Place.Name != "" && m.Place.Token != ""
	complete := hasPlace && m.AuthorizedKey != "" && len(m.AuthoritySeed) == 32 && !m.Until.IsZero()
	named := m.SigningPerson == "" || CheckName(m.SigningPerson) == nil
	onlyRelays := len(o.Argv) == 1 && o.Argv[0] == RelaySubcommand
	hasContext := len(o.Env)+len(o.Input)+len(o.Script) > 0 || o.Workspace != "" || o.Dir != ""
	hasExtras := o.Depot != nil || o.Phases != nil || o.Each != nil
	asksForMore := !onlyRelays || hasContext || hasExtras
	return complete && named && o.Repair && !asksForMore
}

// RelayProcessConfig is what agentd writes to the standard input of the process that holds a relay.
type RelayProcessConfig struct {
	OrderRelay
	Lifetime          time.Duration `json:"life_ns"` // replaces Until, because the machine's clock may be wrong
	SignerFingerprint string        `json:"signer"`  // the fingerprint of the key that has signed the order
	DataDir           string        `json:"data"`
	RuntimeDir        string        `json:"runtime"`
	// SigningKeySeed and Audience are what the machine's signing key is derived from.
	SigningKeySeed string `json:"key_seed"`
	Audience       string `json:"audience"`
	// Proxy and NoProxy are the agent's setting, which applies unless one is stored in DataDir.
	Proxy      string `json:"proxy,omitempty"`
	NoProxy    string `json:"no_proxy,omitempty"`
	ProxyRoots string `json:"proxy_roots"`
}

// Format implements fmt.Formatter, because a relay contains secrets.
func (OrderRelay) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[meeting]") }

// RelayClientPass is all that a person needs to connect to a machine that waits at a depot.
type RelayClientPass struct {
	MachineName        string     `json:"name"` // the machine's name
	Place              RelayPlace `json:"place"`
	LoginKeySeed       []byte     `json:"seed"`      // of the ed25519 key that logs in
	AuthorityPublicKey []byte     `json:"authority"` // the public key of OrderRelay.AuthoritySeed
	// The remaining fields are set by the command that dials. HostKey is the machine's signing key, if it is recorded.
	HostKey string `json:"host_key,omitempty"`
	Proxy   string `json:"proxy,omitempty"`
	NoProxy string `json:"no_proxy,omitempty"`
}

// Format implements fmt.Formatter, because a pass contains secrets.
func (RelayClientPass) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[meeting pass]") }

// Exit codes of a relay's order. A relay that was not used any more has 0.
const (
	ExitRelayNoDepot   = 10 // the machine cannot reach the depot
	ExitRelayPin       = 11 // the server that the machine reaches does not match the pin
	ExitRelayRefused   = 12 // the depot refuses the machine
	ExitRelayUntrusted = 13 // the key that signed the order is no full signer any more
	ExitRelayStopped   = 14 // a person has stopped the agent, or turned relays off
)

const (
	// OrderRelaysOff is the code with which a machine refuses a relay because its owner has turned relays off.
	OrderRelaysOff = "meetings_off"
	// CodeNotAtDepot is the error code if a command has reached the depot, but not the machine.
	CodeNotAtDepot = "not_at_depot"
	// CodeRelayEnded is the error code of a command whose relay has ended.
	CodeRelayEnded = "meeting_ended"
)
