package wire

// SchemaConfig is the schema of Config.
const SchemaConfig = "fleet.config/v1"

// Config is the document of fleet config.
type Config struct {
	Schema   string    `json:"schema"`
	Settings []Setting `json:"settings"`
	Files    []string  `json:"files"` // the configuration files that fleet reads if they exist; the first one wins
}

// Setting is the value of one setting of fleet, and its source.
type Setting struct {
	Key      string `json:"key"`      // the key in config.toml
	Variable string `json:"variable"` // the environment variable; empty: there is none
	Value    string `json:"value"`
	Source   string `json:"source"` // SettingFlag, SettingVariable, …
	From     string `json:"from"`   // the name of the flag, variable or file; empty for the other sources
}

// Values of Setting.Source. An earlier source overrides a later one.
const (
	SettingFlag     = "flag"
	SettingVariable = "variable"
	SettingFile     = "file"
	SettingLogin    = "login" // the last login on this computer
	SettingDefault  = "default"
)
