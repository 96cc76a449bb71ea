package team

import (
	"cmp"
	"encoding/json"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/install/planehost"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
)

// Incident records a run of fleet team stolen or fleet setup --new-keys, so that any administrator can continue it. The workstation has
// a copy, and so has the server if the run was given one.
type Incident struct {
	planehost.KeyChange
	Theft      *Theft `json:"theft,omitempty"` // nil if only the server's keys are replaced
	IsFinished bool   `json:"finished,omitempty"`
	// Command continues the run. Only the workstation's copy has it.
	Command string `json:"command,omitempty"`
}

// NewIncident returns a record with a new ID.
func NewIncident(theft *Theft) *Incident {
	return &Incident{KeyChange: planehost.NewKeyChange(), Theft: theft}
}

func incidentPath(stateDir, planeURL string) string {
	return filepath.Join(stateDir, "key-changes", secret.FromString(planeURL).Digest().Hex()[:16]+".json")
}

// LoadIncidents returns this workstation's records for a plane.
func LoadIncidents(stateDir, planeURL string) ([]*Incident, error) {
	var r *Incident
	if err := durable.ReadJSON(incidentPath(stateDir, planeURL), &r); err != nil || r == nil {
		return nil, err
	}
	return []*Incident{r}, nil
}

// Save stores this workstation's copy.
func (r *Incident) Save(stateDir, planeURL string) error {
	path := incidentPath(stateDir, planeURL)
	text, err := json.Marshal(r)
	if err := cmp.Or(err, durable.MkdirAll(filepath.Dir(path), 0o700)); err != nil {
		return err
	}
	return durable.WriteFile(path, text, 0o600)
}

// ServerRecord returns the server's copy.
func (r Incident) ServerRecord() (planehost.KeyRecord, error) {
	r.Command = ""
	text, err := json.Marshal(r)
	return planehost.KeyRecord{ID: r.ID, JSON: text}, err
}

// ParseIncidents is the inverse of Incident.ServerRecord.
func ParseIncidents(records []planehost.KeyRecord) (incidents []*Incident, err error) {
	for _, record := range records {
		r := new(Incident)
		if json.Unmarshal(record.JSON, r) != nil {
			return nil, planehost.ErrDamagedRecord
		}
		incidents = append(incidents, r)
	}
	return incidents, nil
}

// Theft is what a stolen laptop had.
type Theft struct {
	Member       string       `json:"member"`
	WasAdmin     bool         `json:"admin,omitempty"`
	IsOnlyAdmin  bool         `json:"only_admin,omitempty"` // the member added a new key with the stolen one, and no other administrator remains
	Since        time.Time    `json:"since"`
	Keys         []string     `json:"keys"` // fingerprints
	Jobs         []ExposedJob `json:"jobs,omitempty"`
	AddedKeys    []AddedKey   `json:"added_keys,omitempty"`
	Images       []string     `json:"images,omitempty"`
	HasNoHistory bool         `json:"no_history,omitempty"`   // the team's changes could not be reverted by time
	OthersAdded  []string     `json:"others_added,omitempty"` // members who stay, although the stolen keys added or invited them
	Losses       Losses       `json:"losses,omitzero"`
}

// ExposedJob is a limited key that may have been made on the laptop.
type ExposedJob struct {
	Name     string `json:"name"`
	Key      string `json:"key"`       // a fingerprint
	AddAgain string `json:"add_again"` // the command that gives a new key the same limits
}

// AddedKey is a key that leaves the team with the stolen ones, because they added or changed it after the theft, even
// indirectly.
type AddedKey struct {
	Member    string `json:"member"`
	Key       string `json:"key"` // a fingerprint
	IsRemoved bool   `json:"removed,omitempty"`
}

// SinceFlagValue returns Since as a value of --since that means the same on every workstation.
func (t *Theft) SinceFlagValue() string { return t.Since.UTC().Format(time.RFC3339) }

// LaptopKeys returns the fingerprints of the member's keys and the jobs'.
func (t *Theft) LaptopKeys() []string {
	keys := append([]string{}, t.Keys...)
	for _, job := range t.Jobs {
		keys = append(keys, job.Key)
	}
	return keys
}

// AllKeys returns the fingerprints of all keys that leave the team.
func (t *Theft) AllKeys() []string {
	keys := t.LaptopKeys()
	for _, added := range t.AddedKeys {
		keys = append(keys, added.Key)
	}
	return keys
}
