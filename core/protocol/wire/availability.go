package wire

// Schema names of Availabilities, and of an Availability on a line of its own.
const (
	SchemaAvailabilities = "fleet.availabilities/v1"
	SchemaAvailability   = "fleet.availability/v1"
)

// Availabilities is the output of fleet events --summary.
type Availabilities struct {
	// Schema is "fleet.availabilities/v1".
	Schema string `json:"schema"`
	// Since is the start of the report's period.
	Since Time `json:"since"`
	// Until is the end of the report's period. It is never in the future.
	Until Time `json:"until"`
	// Machines has one row for each machine, sorted by name.
	Machines []Availability `json:"machines"`
}

// Availability summarizes the events of one machine, and of the devices that it replaced, during a period.
type Availability struct {
	// Schema is "fleet.availability/v1" on a line of fleet events --summary --jsonl. It is absent inside a list.
	Schema string `json:"schema,omitempty"`
	// MachineID is the ID of the row's latest device.
	MachineID string `json:"machine_id"`
	// MachineName is that device's present or last name. It is empty if the device has none.
	MachineName string `json:"machine_name"`
	// OnlinePercent is the share of "counted_s" that is not "offline_s", from 0 to 100, rounded down to three decimals. It is null
	// if "counted_s" is 0.
	OnlinePercent *float64 `json:"online_percent"`
	// Outages is the number of absences during the counted time. It includes deliberate stops, and absences that the label
	// fleet.silence allows.
	Outages int `json:"outages"`
	// LongestOutageS is the counted time of the longest outage, in seconds. It is 0 without outages.
	LongestOutageS int64 `json:"longest_outage_s"`
	// OfflineS is the counted time of all outages, in seconds.
	OfflineS int64 `json:"offline_s"`
	// UnhealthyS is the counted time in which the machine was online and failed a health check, in seconds.
	UnhealthyS int64 `json:"unhealthy_s"`
	// CountedS is the time that the row covers, in seconds: the part of the period in which the machine had joined and was not
	// deleted, the plane was running, and the history is complete.
	CountedS int64 `json:"counted_s"`
	// HistoryFrom is set if the plane's history begins after both the machine's join and the start of the period. Earlier time is
	// not counted. It is null if the history reaches back far enough.
	HistoryFrom *Time `json:"history_from"`
	// AgentVersion is the version of the agent at the end of the period, or at the machine's deletion. It is null if unknown.
	AgentVersion *string `json:"agent_version"`
	// VersionByRelease has the versions at the same time, by release name. It is empty if none are known.
	VersionByRelease map[string]string `json:"releases"`
	// ReplacedIDs has the IDs of the earlier devices that share the row, the earliest first. It is empty if there are none.
	ReplacedIDs []string `json:"replaced_ids"`
	// DeletedAt is when the row's latest device was deleted. It is null if the device still exists.
	DeletedAt *Time `json:"deleted_at"`
}
