package wire

// SchemaService is the schema of ServiceRecord.
const SchemaService = "fleet.service/v1"

// ServiceRecord is the file service.json in the data directory. The installer writes it once,
// when it registers the service. When a person runs agentd in a login shell, agentd reads this
// file to find the runtime directory and the command that starts the service.
type ServiceRecord struct {
	Schema       string `json:"schema"`
	InstallScope string `json:"scope"`   // user | system
	Manager      string `json:"manager"` // a plugin's name without its prefix: systemd, launchd, plain, …
	Unit         string `json:"unit"`    // the service manager's name for the service, such as fleet-agent.service
	Account      string `json:"account"` // the OS account that agentd runs as

	DataDir    string `json:"data_dir"`
	RuntimeDir string `json:"runtime_dir"` // the directory that holds the agent's sockets

	// StartCommand, StopCommand and RestartCommand are commands that the account runs without a shell, such as
	// ["systemctl","--user","start","fleet-agent.service"]. A command is empty if the account may not perform
	// that action. StartCommand begins with "sudo", "-n" if it needs root.
	StartCommand   []string `json:"start"`
	StopCommand    []string `json:"stop,omitempty"`
	RestartCommand []string `json:"restart,omitempty"`

	// StayIdleWhenStopped makes a stopped agentd stay alive but idle instead of exiting. It is set for service
	// managers that cannot check the latch file and would restart agentd immediately.
	StayIdleWhenStopped bool `json:"stay_when_stopped,omitempty"`

	// PersistenceNeeds lists what the service requires to survive a logout and start after a reboot. The values are Need
	// constants from plugins/sdk, declared by the service manager's plugin. It is null in older records.
	PersistenceNeeds []string `json:"needs"`
}

// SchemaRegistered is the schema of ServiceRegistration.
const SchemaRegistered = "fleet.registered/v1"

// ServiceRegistration is the output of fleet-plugins after it registers agentd with the machine's service manager.
type ServiceRegistration struct {
	Schema      string   `json:"schema"`
	Manager     string   `json:"manager"` // as in ServiceRecord
	Unit        string   `json:"unit"`    // the service's name at the service manager
	Caveats     []string `json:"caveats"` // limitations of this service that the person should know about
	LeftStopped bool     `json:"stopped"` // the service was not started, because a person had stopped the agent
	// StopsAtLogout is set if the account is not allowed to enable lingering. One of the caveats starts with its detail.
	StopsAtLogout *Blocker `json:"stops_at_logout,omitempty"`
}
