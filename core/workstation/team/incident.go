package team

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/install/planehost"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
)

// Incident records a run of fleet team stolen or fleet setup --new-keys, so that any administrator can continue it. The workstation has
// a copy, and so has the server if the run was given one.
type Incident struct {
	planehost.KeyChange
	Theft      *Theft    `json:"theft,omitempty"` // nil if only the server's keys are replaced
	IsFinished bool      `json:"finished,omitempty"`
	FinishedAt time.Time `json:"finished_at,omitzero"` // an older fleet does not set it
	// Command continues the run. Only the workstation's copy has it.
	Command string `json:"command,omitempty"`

	localPath string // set by LoadIncidents
}

// NewIncident returns a record with a new ID.
func NewIncident(theft *Theft) *Incident {
	return &Incident{KeyChange: planehost.NewKeyChange(), Theft: theft}
}

// incidentStem returns the start of the paths of a plane's records. The record's ID follows, except in the one file of an older fleet.
func incidentStem(stateDir, planeURL string) string {
	return filepath.Join(stateDir, "key-changes", secret.FromString(planeURL).Digest().Hex()[:16])
}

// LoadIncidents returns this workstation's records for a plane. After an error, it also returns those that it could read.
func LoadIncidents(stateDir, planeURL string) (incidents []*Incident, err error) {
	dir, stem := filepath.Split(incidentStem(stateDir, planeURL))
	files, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}

	for _, file := range files {
		if !strings.HasPrefix(file.Name(), stem) || filepath.Ext(file.Name()) != ".json" {
			continue
		}

		r := &Incident{localPath: dir + file.Name()}
		if readErr := durable.ReadJSON(r.localPath, r); readErr != nil {
			err = readErr
		} else if r.ID != "" {
			incidents = append(incidents, r)
		}
	}
	return incidents, err
}

// Save stores this workstation's copy, and deletes its other records of the same theft.
func (i *Incident) Save(stateDir, planeURL string) error {
	path := incidentStem(stateDir, planeURL) + "-" + i.ID + ".json"
	text, err := json.Marshal(i)
	if err != nil {
		return err
	}
	if err := durable.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	if err := durable.WriteFile(path, text, 0o600); err != nil {
		return err
	}

	return forgetIncidents(stateDir, planeURL, func(other *Incident) bool { return other.localPath != path && i.supersedes(other) })
}

func (i *Incident) supersedes(other *Incident) bool {
	if i.ID == other.ID {
		return true
	}
	if i.Theft == nil || other.Theft == nil {
		return false
	}

	sorted := func(t *Theft) []string { return slices.Sorted(slices.Values(t.Keys)) }
	coversServer := i.Old != nil || other.Old == nil
	return coversServer && slices.Equal(sorted(i.Theft), sorted(other.Theft))
}

// ForgetEarlierReplacements deletes this workstation's records of fleet setup --new-keys, once i has begun to replace the same keys.
func (i *Incident) ForgetEarlierReplacements(stateDir, planeURL string) error {
	return forgetIncidents(stateDir, planeURL, func(other *Incident) bool { return other.Theft == nil && other.ID != i.ID })
}

func forgetIncidents(stateDir, planeURL string, matches func(*Incident) bool) (err error) {
	all, _ := LoadIncidents(stateDir, planeURL) // a damaged record stays
	for _, r := range all {
		if matches(r) {
			if removeErr := durable.Remove(r.localPath); err == nil {
				err = removeErr
			}
		}
	}
	return err
}

// Reopened returns the record with which a known theft starts to replace a server's keys. An ID names the directory of one set of new
// keys, so it changes if this record has had such a set.
func (i *Incident) Reopened() *Incident {
	next := NewIncident(i.Theft)
	if i.Old == nil {
		next.ID = i.ID
	}
	return next
}

// maxServerRecordBytes keeps a record below the limit of a command line on the server.
const maxServerRecordBytes = 48 << 10

// ServerRecord returns the server's copy. A thief decides how large the losses are, so it leaves them out if they do not fit.
func (i Incident) ServerRecord() (planehost.KeyRecord, error) {
	i.Command = ""
	text, err := json.Marshal(i)
	if len(text) > maxServerRecordBytes && i.Theft != nil {
		i.Theft = new(*i.Theft)
		i.Theft.Losses = Losses{}
		text, err = json.Marshal(i)
	}
	return planehost.KeyRecord{ID: i.ID, JSON: text}, err
}

// AddLossesFrom completes a theft's record with the losses in this workstation's records of the same theft.
func (i *Incident) AddLossesFrom(local []*Incident) {
	for _, other := range local {
		if other != i && other.Theft != nil && i.supersedes(other) {
			i.Theft.Losses.Add(other.Theft.Losses)
		}
	}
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
