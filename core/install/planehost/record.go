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

// SetupRecord is what this computer knows about a setup that it has begun.
type SetupRecord struct {
	ID             string `json:"id"`
	PlaneURL       string `json:"url"`
	DepotURL       string `json:"depot_url"`
	CAPin          string `json:"ca_pin"`    // "" until planed setup has succeeded, or a restore begins
	KeysDir        string `json:"keys_dir"`  // "" until keys are about to move there
	FirstLoginDone bool   `json:"logged_in"` // the login has its depot and its team, so planed setup never runs again
}

// LoadOrNewRecord returns the record of the host's plane, or a new one if the host has no plane. It refuses the plane of
// somebody else.
func LoadOrNewRecord(stateDir string, s State) (*SetupRecord, error) {
	r := new(SetupRecord)
	if wire.CheckName(s.SetupID) == nil {
		if err := durable.ReadJSON(filepath.Join(stateDir, recordsDir, s.SetupID+".json"), r); err != nil {
			return nil, err
		}
	}

	hasJustBegun := r.ID != "" && r.CAPin == ""
	if !s.HasPlaneOrDepot && !hasJustBegun {
		return &SetupRecord{ID: rand.Text()}, nil
	}

	if s.HasPlaneOrDepot && !r.matchesHost(s) {
		return nil, fault.New(fault.Refused, wire.CodeConflict,
			"the host already has a plane or depot that was not set up from this workstation; nothing was changed").
			WithHint("to use it, log in with an invitation: fleet login --invite-file FILE\nto add another workstation of your own, see: fleet help team add-key\nto upgrade the server, add --upgrade")
	}

	return r, nil
}

func (r *SetupRecord) matchesHost(s State) bool {
	switch {
	case r.ID == "":
		return false
	case r.FirstLoginDone: // the root may have been rotated since, and no step changes the plane any more
		return true
	case r.CAPin == "": // somebody may have run planed setup by hand meanwhile
		return !s.RecoveryKeyMoved
	}
	return r.CAPin == s.PlanePin
}

// Save stores the record.
func (r *SetupRecord) Save(stateDir string) error {
	path := filepath.Join(stateDir, recordsDir, r.ID+".json")
	text, err := durable.MarshalUpdate(path, r)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Join(stateDir, recordsDir), 0o700); err != nil {
		return err
	}
	return cmp.Or(durable.SyncDir(stateDir), durable.WriteFile(path, text, 0o600))
}

// FindKeysDirs returns the directories in which this workstation's setups of a plane have kept its keys. The plane's URL or its
// root may have changed since, so it first returns those with a matching pin, and then those with a matching URL.
func FindKeysDirs(stateDir, url string, isItsPin func(string) bool) []string {
	var byPin, byURL []string
	for _, r := range FinishedSetups(stateDir) {
		switch {
		case isItsPin(r.CAPin):
			byPin = append(byPin, r.KeysDir)
		case r.PlaneURL == url:
			byURL = append(byURL, r.KeysDir)
		}
	}
	return append(byPin, byURL...)
}

// WasSetUpHere reports whether this workstation has set up or restored a plane with this URL and pin.
func WasSetUpHere(stateDir, url, pin string) bool {
	return slices.ContainsFunc(FinishedSetups(stateDir), func(r SetupRecord) bool { return r.PlaneURL == url && r.CAPin == pin })
}

// FinishedSetups returns the setups and restores that this workstation has completed.
// It skips unreadable records, because flags can supply what they contain.
func FinishedSetups(stateDir string) (records []SetupRecord) {
	entries, _ := os.ReadDir(filepath.Join(stateDir, recordsDir))
	for _, entry := range entries {
		var r SetupRecord
		if err := durable.ReadJSON(filepath.Join(stateDir, recordsDir, entry.Name()), &r); err == nil && r.FirstLoginDone {
			records = append(records, r)
		}
	}
	return records
}

// RestoreInvitePath returns the path at which a restore keeps its invitation until the server is open.
func (r *SetupRecord) RestoreInvitePath(stateDir string) string {
	return filepath.Join(stateDir, recordsDir, r.ID+".invite")
}

// keyChoice has its own file, because released programs reject unknown fields in a SetupRecord.
type keyChoice struct {
	Key string `json:"key"`
}

func (r *SetupRecord) keyChoiceFile(stateDir string) string {
	return filepath.Join(stateDir, recordsDir, r.ID+".key-choice")
}

// SaveSSHKeyChoice stores the path or fingerprint of the SSH key that the user picked, so that a rerun need not ask.
func (r *SetupRecord) SaveSSHKeyChoice(stateDir, key string) error {
	text, err := json.Marshal(keyChoice{key})
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Join(stateDir, recordsDir), 0o700); err != nil {
		return err
	}
	return durable.WriteFile(r.keyChoiceFile(stateDir), text, 0o600)
}

// ReadSSHKeyChoice returns what SaveSSHKeyChoice stored, or "".
func (r *SetupRecord) ReadSSHKeyChoice(stateDir string) (string, error) {
	var choice keyChoice
	err := durable.ReadJSON(r.keyChoiceFile(stateDir), &choice)
	return choice.Key, err
}

// AnyKeyMovedToKeysDir reports whether a key has moved to KeysDir, so that the other one must follow it there.
func (r *SetupRecord) AnyKeyMovedToKeysDir(s State) bool {
	_, err := os.Stat(filepath.Join(r.KeysDir, rootKeyFile))
	return r.KeysDir != "" && (s.RecoveryKeyMoved || err == nil)
}

// DefaultKeysDirName returns a name for the directory of the plane's keys. A later plane on the same host gets another one.
func (r *SetupRecord) DefaultKeysDirName() string {
	host, _ := SplitURL(r.PlaneURL)
	return host + "-" + strings.TrimPrefix(r.CAPin, "sha256:")[:8]
}

// The ports that fleet proposes.
const (
	HTTPSPort      = 443
	otherPlanePort = 8443
	depotPort      = 8444
)

// ChooseURLs sets the record's URLs. Each is the given one, or else that of an earlier run, or else one with a free port. The given
// URLs are "" or results of wire.NormalizePlaneURL.
func (r *SetupRecord) ChooseURLs(plane, depot, hostName string, taken map[int]bool) (err error) {
	firstFree := func(port, except int) int {
		for taken[port] || port == except {
			port++
		}
		return port
	}

	formerHost, _ := SplitURL(r.PlaneURL)
	r.PlaneURL = cmp.Or(plane, r.PlaneURL)
	if r.PlaneURL == "" {
		port := HTTPSPort
		if taken[port] {
			port = firstFree(otherPlanePort, depotPort)
		}
		if r.PlaneURL, err = joinURL(hostName, port); err != nil {
			return err
		}
	}

	host, planePort := SplitURL(r.PlaneURL)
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
