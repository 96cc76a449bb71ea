package wire

import (
	"fmt"
	"time"
)

// A meeting is an SSH connection between a person and a machine, which both dial a depot (R50).
const (
	// MeetingIdle is how long a meeting lasts after its last use.
	MeetingIdle = 5 * time.Minute
	// MeetingLife is how long a meeting lasts at most.
	MeetingLife = 8 * time.Hour
	// MeetingVerb is the command of a meeting's order, and the argument with which fleet-plugins holds a meeting.
	MeetingVerb = "meeting"
	// HeaderMeeting has the session of a meeting. The meeting adds it to each request that it passes to mint.sock.
	HeaderMeeting = "Fleet-Meeting"
)

// OrderMeeting tells a machine where to meet a person. It is part of the signed and sealed order.
type OrderMeeting struct {
	Place MeetingPlace `json:"place"`
	Key   string       `json:"key"` // the only key that can log in, in the format of authorized_keys
	// Authority is the seed of an ed25519 key with which the machine certifies its host key. Only the machine can read the
	// order, so the certificate proves the host key to a computer that has not recorded it yet.
	Authority []byte     `json:"authority"`
	Person    string     `json:"person"` // the signer's name at the plane
	Until     HashedTime `json:"until"`  // the meeting ends at this time, or MeetingLife after its start
}

// MeetingPlace is the right of one party to wait at a place of the built-in depot.
type MeetingPlace struct {
	URL   string `json:"url"`
	Pin   string `json:"pin"`
	Name  string `json:"name"`
	Token string `json:"token"`
}

// Format implements fmt.Formatter, because the token is a secret.
func (MeetingPlace) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[meeting place]") }

// validMeeting reports whether an order with a meeting asks for nothing else.
func (o *Order) validMeeting() bool {
	m := o.Meeting
	hasPlace := m.Place.URL != "" && m.Place.Pin != "" && m.Place.Name != "" && m.Place.Token != ""
	complete := hasPlace && m.Key != "" && len(m.Authority) == 32 && !m.Until.IsZero()
	named := m.Person == "" || CheckName(m.Person) == nil
	onlyMeets := len(o.Argv) == 1 && o.Argv[0] == MeetingVerb
	hasContext := len(o.Env)+len(o.Input)+len(o.Script) > 0 || o.Workspace != "" || o.Dir != ""
	hasExtras := o.Depot != nil || o.Phases != nil || o.Each != nil
	asksForMore := !onlyMeets || hasContext || hasExtras
	return complete && named && o.Repair && !asksForMore
}

// MeetingPlan is what agentd writes to the standard input of the process that holds a meeting.
type MeetingPlan struct {
	OrderMeeting
	Life    time.Duration `json:"life_ns"` // replaces Until, because the machine's clock may be wrong
	Signer  string        `json:"signer"`  // the fingerprint of the key that has signed the order
	Data    string        `json:"data"`
	Runtime string        `json:"runtime"`
	// KeySeed and Audience are what the machine's signing key is derived from.
	KeySeed    string `json:"key_seed"`
	Audience   string `json:"audience"`
	ProxyRoots string `json:"proxy_roots"`
}

// Format implements fmt.Formatter, because a meeting contains secrets.
func (OrderMeeting) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[meeting]") }

// MeetingPass is all that a person needs to connect to a machine that waits at a depot.
type MeetingPass struct {
	Name      string       `json:"name"` // the machine's name
	Place     MeetingPlace `json:"place"`
	Seed      []byte       `json:"seed"`      // of the ed25519 key that logs in
	Authority []byte       `json:"authority"` // the public key of OrderMeeting.Authority
	// The remaining fields are set by the command that dials. HostKey is the machine's signing key, if it is recorded.
	HostKey string `json:"host_key,omitempty"`
	Proxy   string `json:"proxy,omitempty"`
	NoProxy string `json:"no_proxy,omitempty"`
}

// Format implements fmt.Formatter, because a pass contains secrets.
func (MeetingPass) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[meeting pass]") }

// Exit codes of a meeting's order. A meeting that was not used any more has 0.
const (
	ExitMeetingNoDepot   = 10 // the machine cannot reach the depot
	ExitMeetingPin       = 11 // the server that the machine reaches does not match the pin
	ExitMeetingRefused   = 12 // the depot refuses the machine
	ExitMeetingUntrusted = 13 // the key that signed the order is no full signer any more
	ExitMeetingStopped   = 14 // a person has stopped the agent, or turned meetings off
)

const (
	// OrderMeetingsOff is the code with which a machine refuses a meeting because its owner has turned meetings off.
	OrderMeetingsOff = "meetings_off"
	// CodeNotAtDepot is the error code if a command has reached the depot, but not the machine.
	CodeNotAtDepot = "not_at_depot"
	// CodeMeetingEnded is the error code of a command whose meeting has ended.
	CodeMeetingEnded = "meeting_ended"
)
