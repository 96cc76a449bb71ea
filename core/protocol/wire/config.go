package wire

// SchemaConfig is the schema of Config.
const SchemaConfig = "fleet.config/v1"

// Config is the JSON output of `fleet config`.
type Config struct {
	Schema        string    `json:"schema"`
	Settings      []Setting `json:"settings"` // one entry for each setting
	SearchedFiles []string  `json:"files"`    // the configuration files that fleet looks for, highest priority first
}

// Setting holds a setting's value and where it came from.
type Setting struct {
	Key         string `json:"key"`      // the key in config.toml
	EnvVariable string `json:"variable"` // the environment variable for this setting, if any
	Value       string `json:"value"`    // the value in effect
	SourceKind  string `json:"source"`   // SettingFlag, SettingVariable, …
	FromName    string `json:"from"`     // the name of the flag, variable or file; empty for the other sources
}

// Values of Setting.SourceKind, from highest to lowest precedence.
const (
	SettingFlag     = "flag"
	SettingVariable = "variable"
	SettingFile     = "file"
	SettingLogin    = "login" // saved by the last `fleet login` on this computer
	SettingDefault  = "default"
)
