package proxy

import "sync"

// SettingSource decides which proxy a machine uses: the stored setting if there is one, and otherwise that of the agent's service.
// It is safe for concurrent use.
type SettingSource struct {
	DataDir           string  // the agent's data directory
	ServiceEnvSetting Setting // from the service's HTTPS_PROXY and NO_PROXY

	mu     sync.Mutex
	stored *Setting // from the last read that succeeded
}

// Read returns the current setting, and whether it is a stored one. If the file is unreadable, Read returns the error along
// with its previous result, so that a damaged file does not change the machine's route.
func (s *SettingSource) Read() (setting Setting, isStored bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	stored, err := Load(s.DataDir)
	if err == nil {
		s.stored = stored
	}
	if s.stored == nil {
		return s.ServiceEnvSetting, false, err
	}
	return *s.stored, true, err
}

// Current is Read for callers that leave it to the agent to report an unreadable file.
func (s *SettingSource) Current() Setting {
	setting, _, _ := s.Read()
	return setting
}
