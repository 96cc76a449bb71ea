package planehost

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// recordsDir is in the state directory, and has a file for each setup.
const recordsDir = "setups"

// Record is what this computer knows about a setup that it has begun.
type Record struct {
	ID       string `json:"id"`
	URL      string `json:"url"`
	DepotURL string `json:"depot_url"`
	Pin      string `json:"ca_pin"`    // "" until planed setup has succeeded, or a restore begins
	KeysDir  string `json:"keys_dir"`  // "" until keys are about to move there
	LoggedIn bool   `json:"logged_in"` // the login has its depot and its team, so planed setup never runs again
}

// OpenRecord returns the record of the host's plane, or a new one if the host has no plane. It refuses the plane of somebody else.
func OpenRecord(stateDir string, s State) (*Record, error) {
	r := new(Record)
	if wire.CheckName(s.SetupID) == nil {
		if err := durable.ReadJSON(filepath.Join(stateDir, recordsDir, s.SetupID+".json"), r); err != nil {
			return nil, err
		}
	}

	hasJustBegun := r.ID != "" && r.Pin == ""
	if !s.HasPlane && !hasJustBegun {
		return &Record{ID: rand.Text()}, nil
	}

	if s.HasPlane && !r.matchesHost(s) {
		return nil, fault.New(fault.Refused, wire.CodeConflict,
			"the host already has a plane or depot that was not set up from this workstation; nothing was changed").
			WithHint("to use it, log in with an invitation: fleet login --invite-file FILE\nto add another workstation of your own, see: fleet help team add-key\nto upgrade the server, add --upgrade")
	}

	return r, nil
}

func (r *Record) matchesHost(s State) bool {
	switch {
	case r.ID == "":
		return false
	case r.LoggedIn: // the root may have been rotated since, and no step changes the plane any more
		return true
	case r.Pin == "": // somebody may have run planed setup by hand meanwhile
		return !s.RecoveryKeyMoved
	}
	return r.Pin == s.Pin
}

// Save stores the record.
func (r *Record) Save(stateDir string) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Join(stateDir, recordsDir), 0o700); err != nil {
		return err
	}
	return cmp.Or(durable.SyncDir(stateDir), durable.WriteFile(filepath.Join(stateDir, recordsDir, r.ID+".json"), text, 0o600))
}

// KeysDirs returns the directories in which this workstation's setups of a plane have kept its keys. The plane's URL or its
// root may have changed since, so it first returns those with a matching pin, and then those with a matching URL.
func KeysDirs(stateDir, url string, isItsPin func(string) bool) []string {
	var byPin, byURL []string
	for _, r := range finishedSetups(stateDir) {
		switch {
		case isItsPin(r.Pin):
			byPin = append(byPin, r.KeysDir)
		case r.URL == url:
			byURL = append(byURL, r.KeysDir)
		}
	}
	return append(byPin, byURL...)
}

// WasSetUp reports whether this workstation has set up or restored a plane with this URL and pin.
func WasSetUp(stateDir, url, pin string) bool {
	return slices.ContainsFunc(finishedSetups(stateDir), func(r Record) bool { return r.URL == url && r.Pin == pin })
}

// finishedSetups skips unreadable records, because flags can supply what they contain.
func finishedSetups(stateDir string) (records []Record) {
	entries, _ := os.ReadDir(filepath.Join(stateDir, recordsDir))
	for _, entry := range entries {
		var r Record
		if err := durable.ReadJSON(filepath.Join(stateDir, recordsDir, entry.Name()), &r); err == nil && r.LoggedIn {
			records = append(records, r)
		}
	}
	return records
}

// InviteFile returns the path at which a restore keeps its invitation until the server is open.
func (r *Record) InviteFile(stateDir string) string {
	return filepath.Join(stateDir, recordsDir, r.ID+".invite")
}

// keyChoice has its own file, because released programs reject unknown fields in a Record.
type keyChoice struct {
	Key string `json:"key"`
}

func (r *Record) keyChoiceFile(stateDir string) string {
	return filepath.Join(stateDir, recordsDir, r.ID+".key-choice")
}

// SaveKeyChoice stores the path or fingerprint of the SSH key that the user picked, so that a rerun need not ask.
func (r *Record) SaveKeyChoice(stateDir, key string) error {
	text, err := json.Marshal(keyChoice{key})
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Join(stateDir, recordsDir), 0o700); err != nil {
		return err
	}
	return durable.WriteFile(r.keyChoiceFile(stateDir), text, 0o600)
}

// KeyChoice returns what SaveKeyChoice stored, or "".
func (r *Record) KeyChoice(stateDir string) (string, error) {
	var choice keyChoice
	err := durable.ReadJSON(r.keyChoiceFile(stateDir), &choice)
	return choice.Key, err
}

// HasKeysDir reports whether a key has moved to KeysDir, so that the other one must follow it there.
func (r *Record) HasKeysDir(s State) bool {
	_, err := os.Stat(filepath.Join(r.KeysDir, rootKeyFile))
	return r.KeysDir != "" && (s.RecoveryKeyMoved || err == nil)
}

// KeysDirName returns a name for the directory of the plane's keys. A later plane on the same host gets another one.
func (r *Record) KeysDirName() string {
	host, _ := SplitURL(r.URL)
	return host + "-" + strings.TrimPrefix(r.Pin, "sha256:")[:8]
}

// The ports that fleet proposes.
const (
	HTTPSPort      = 443
	otherPlanePort = 8443
	depotPort      = 8444
)

// ChooseURLs sets the record's URLs. Each is the given one, or else that of an earlier run, or else one with a free port. The given
// URLs are "" or results of wire.NormalizePlaneURL.
func (r *Record) ChooseURLs(plane, depot, hostName string, taken map[int]bool) (err error) {
	firstFree := func(port, except int) int {
		for taken[port] || port == except {
			port++
		}
		return port
	}

	formerHost, _ := SplitURL(r.URL)
	r.URL = cmp.Or(plane, r.URL)
	if r.URL == "" {
		port := HTTPSPort
		if taken[port] {
			port = firstFree(otherPlanePort, depotPort)
		}
		if r.URL, err = joinURL(hostName, port); err != nil {
			return err
		}
	}

	host, planePort := SplitURL(r.URL)
	switch depotHost, port := SplitURL(r.DepotURL); {
	case depot != "":
		r.DepotURL = depot
	case r.DepotURL == "":
		r.DepotURL, err = joinURL(host, firstFree(depotPort, planePort))
	case depotHost == formerHost: // it follows a corrected name
		r.DepotURL, err = joinURL(host, port)
	}

	return err
}

func joinURL(host string, port int) (string, error) {
	return wire.NormalizePlaneURL("https://" + strings.TrimSuffix(net.JoinHostPort(host, strconv.Itoa(port)), ":443"))
}

// SplitURL returns the host and the port of a server's URL.
func SplitURL(server string) (host string, port int) {
	u, err := url.Parse(server)
	if err != nil {
		return "", 0
	}
	port, _ = strconv.Atoi(u.Port())
	return u.Hostname(), cmp.Or(port, HTTPSPort)
}
