package check

// These names form the protocol of guest.PartialCheck. They repeat that package's constants, because importing it would
// link the CPU's kernels into every node.
const (
	checkSeedVariable    = "MESH_CHECK_SEED"
	checkBackendVariable = "MESH_CHECK_BACKEND"
	claimedDir           = "/in/.claimed"
	claimedOutputs       = claimedDir + "/out"
	claimedExchanges     = claimedDir + "/exchanges"
	checkedMetric        = "checked_parts"
	wrongMetric          = "wrong_parts"
)
