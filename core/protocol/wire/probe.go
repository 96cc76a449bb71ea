package wire

// SchemaFindings is the schema of ProbeResults.
const SchemaFindings = "fleet.findings/v1"

// ProbeResults is what agentd-probes prints: the results of all probes.
type ProbeResults struct {
	Schema string        `json:"schema"`
	Probes []ProbeResult `json:"probes"` // one entry for each probe
}

// ProbeResult is the result of one probe. If OK is false, the probe itself failed, and the
// findings of its previous run remain valid.
type ProbeResult struct {
	Name     string    `json:"name"`            // the probe's name
	OK       bool      `json:"ok"`              // false if the probe itself failed
	Error    string    `json:"error,omitempty"` // why the probe failed
	Findings []Blocker `json:"findings"`        // empty if the probe found no problem
}

// SchemaAgentFacts is the schema of AgentFacts.
const SchemaAgentFacts = "fleet.agent-facts/v1"

// AgentFacts is the file facts.json in the data directory. It gives the probes facts that only
// agentd knows. agentd brings it up to date before each run of the probes.
type AgentFacts struct {
	Schema string `json:"schema"`
	// ClockOffsetMS is the plane's clock minus the machine's clock, as of the last answered check-in. It is null
	// until a check-in has been answered.
	ClockOffsetMS *float64 `json:"clock_offset_ms"`
	// CredentialWriteError holds the error, if any, from writing the credential to disk.
	CredentialWriteError string `json:"credential_error,omitempty"`
}

// SchemaProbed is the schema of ProbeReport.
const SchemaProbed = "fleet.probed/v1"

// ProbeReport is the output of `fleet probe`.
type ProbeReport struct {
	Schema         string    `json:"schema"`
	Machine        string    `json:"machine"`  // the machine's ID
	ReadinessState string    `json:"state"`    // whether the machine can accept work, as in MachineReadiness.State
	Blockers       []Blocker `json:"blockers"` // the problems and warnings that the probes found
}
