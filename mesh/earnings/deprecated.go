package earnings

// Deprecated: Use [Lookback].
const Memory = Lookback

// Deprecated: Use [ForecastError].
type Miss = ForecastError
