package proxy

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
)

// File names the file in the agent's data directory that holds the proxy setting.
const File = "proxy.json"

type file struct {
	URL     string `json:"url"`
	NoProxy string `json:"no_proxy"`
	Chosen  bool   `json:"chosen"`
}

// Load reads the proxy setting from the agent's data directory. It returns nil if none is stored.
func Load(data string) (*Setting, error) {
	b, err := durable.ReadPrivate(filepath.Join(data, File), 16*MaxText)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the proxy setting: %w", err)
	}

	var f file
	err = json.Unmarshal(b, &f)
	s := &Setting{secret.Of(f.URL), f.NoProxy, f.Chosen}
	if err != nil || s.Check() != nil {
		return nil, fmt.Errorf("cannot read the proxy setting: %s is damaged", File)
	}

	return s, nil
}

// Store writes the proxy setting to the agent's data directory, replacing any previous one.
func (s Setting) Store(data string) error {
	b, err := json.Marshal(file{s.URL.Reveal(), s.NoProxy, s.Chosen})
	if err == nil {
		err = durable.WriteFile(filepath.Join(data, File), append(b, '\n'), 0o600)
	}
	if err != nil {
		return fmt.Errorf("cannot store the proxy setting: %w", err)
	}
	return nil
}
