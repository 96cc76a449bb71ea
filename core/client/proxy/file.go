package proxy

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
)

// SettingFile names the file in the agent's data directory that holds the proxy setting.
const SettingFile = "proxy.json"

// fallbackSettingFile holds the setting that takes over when the current one stops working.
const fallbackSettingFile = "proxy-next.json"

type storedSetting struct {
	URL          string `json:"url"`
	NoProxy      string `json:"no_proxy"`
	ChosenByUser bool   `json:"chosen"`
}

// Load reads the proxy setting from the agent's data directory. It returns nil if none is stored.
func Load(data string) (*Setting, error) { return load(data, SettingFile) }

// LoadFallback is like Load for the setting of StoreFallback.
func LoadFallback(data string) (*Setting, error) { return load(data, fallbackSettingFile) }

// StoredDigest returns a value that changes whenever the stored setting or its fallback does. An unreadable file counts as missing.
func StoredDigest(data string) (digests [2][sha256.Size]byte) {
	for i, name := range []string{SettingFile, fallbackSettingFile} {
		content, _ := durable.ReadPrivate(filepath.Join(data, name), 16*MaxSettingBytes)
		digests[i] = sha256.Sum256(content)
	}
	return digests
}

func load(data, name string) (*Setting, error) {
	b, err := durable.ReadPrivate(filepath.Join(data, name), 16*MaxSettingBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the proxy setting: %w", err)
	}

	var f storedSetting
	err = json.Unmarshal(b, &f)
	s := &Setting{secret.FromString(f.URL), f.NoProxy, f.ChosenByUser}
	if err != nil || s.Check() != nil {
		return nil, fmt.Errorf("cannot read the proxy setting: %s is damaged", name)
	}

	return s, nil
}

// Store writes the proxy setting to the agent's data directory, replacing any previous one.
func (s Setting) Store(data string) error { return s.store(data, SettingFile) }

// StoreFallback is like Store, but only prepares the setting for PromoteFallback.
func (s Setting) StoreFallback(data string) error { return s.store(data, fallbackSettingFile) }

// ClearFallback removes the setting of StoreFallback, if there is one.
func ClearFallback(data string) error {
	return durable.Remove(filepath.Join(data, fallbackSettingFile))
}

// PromoteFallback atomically makes s the current setting, unless it is no longer the fallback.
func (s Setting) PromoteFallback(data string) error {
	next, err := LoadFallback(data)
	if err != nil {
		return err
	}
	if next == nil || next.URL.Digest() != s.URL.Digest() || next.NoProxy != s.NoProxy {
		return errors.New("the next proxy setting has changed")
	}

	if err := os.Rename(filepath.Join(data, fallbackSettingFile), filepath.Join(data, SettingFile)); err != nil {
		return err
	}
	return durable.SyncDir(data)
}

func (s Setting) store(data, name string) error {
	b, err := json.Marshal(storedSetting{s.URL.Reveal(), s.NoProxy, s.IsExplicit})
	if err == nil {
		err = durable.WriteFile(filepath.Join(data, name), append(b, '\n'), 0o600)
	}
	if err != nil {
		return fmt.Errorf("cannot store the proxy setting: %w", err)
	}
	return nil
}
