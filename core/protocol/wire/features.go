package wire

// Programs state what they can do, so that nobody has to guess it from a version, a help text or an error. A name never
// changes its meaning, and is never removed. A program that states nothing is a released one.
const (
	// FeatureBatches means that an agent understands a signature for a whole batch, an OrderStop, and the fields of Order
	// for which Order.NeedsBatches returns true. Such an agent also knows limited keys and a team's list. A plane with it
	// paces batches.
	FeatureBatches = "batches"
	// FeaturePhases means that an agent understands Order.Phases, or that a plane keeps OrderRecord.Phase.
	FeaturePhases = "phases"
	// FeatureHealth means that an agent runs the machine's own health checks.
	FeatureHealth = "health"
	// FeaturePlugins means that an agent reports the plugins of vendors, and refuses an update that would lose one.
	FeaturePlugins = "plugins"
	// FeatureDepotPuts means that an agent understands DepotGrant.Puts.
	FeatureDepotPuts = "depot_puts"
	// FeatureMeetings means that an agent understands Order.Meeting, or that a plane accepts OrderSubmission.Meeting.
	FeatureMeetings = "meetings"
	// FeatureTeamChain means that an agent verifies the chain of a team's lists, and sends a TeamReport.
	FeatureTeamChain = "team_chain"
	// FeatureAccess means that an agent knows SignerLimits.On and Fetch, or that a plane knows AccessRequest and RoleLimited.
	FeatureAccess = "access"
	// FeatureTeamSteps means that an agent takes a team's lists in steps, and starts from a pin.
	FeatureTeamSteps = "team_steps"
	// FeatureAdmissions means that a plane admits machines in advance, and passes on what a long code needs.
	FeatureAdmissions = "admissions"
	// FeatureProofs means that a plane passes on OrderReport.Proof, or that an agent signs results and knows one-time keys.
	FeatureProofs = "proofs"
	// FeatureSharedBatches means that a plane accepts BatchSubmission.Submitter, and keeps OrderRecord.Actor.
	FeatureSharedBatches = "shared_batches"
)

// AgentFeatures is what this version of the agent sends as CheckBody.Answers: the optional requests that it answers, and
// its features. The plane stores only these names. Nobody may change the slice.
var AgentFeatures = []string{RequestLogs, RequestProbe, FeatureBatches, FeaturePhases, FeatureDepotPuts, FeatureHealth, FeatureMeetings, FeatureTeamChain, FeatureProofs, FeatureReleases,
	FeatureTeamSteps, FeatureAccess, FeaturePlugins, FeatureWindows, FeatureAuthors, FeatureRings}

// PlaneFeatures is what this version of the plane sends as Version.Features. Nobody may change the slice.
var PlaneFeatures = []string{FeatureBatches, FeaturePhases, FeatureAdmissions, FeatureMeetings, FeatureProofs, FeatureReleases, FeatureSharedBatches,
	FeatureJoinTokens, FeatureAccess, FeatureWindows, FeatureRings, FeatureDismissals}
