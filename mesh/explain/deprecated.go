package explain

// Deprecated: Use [Opportunity].
type Chance = Opportunity
