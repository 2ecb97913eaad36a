package earnings

import (
	"math"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/ledger/sales"
)

const (
	hour record.Millis = 3_600_000
	week               = 7 * 24 // hours in a week
	// Lookback is how much history Predict uses: four weeks to fit the model, plus one for the backtest.
	Lookback = (weeks + 1) * week * hour
	weeks    = 4
)

// A Forecast is a node's expected earnings over the next seven days, before fees.
type Forecast struct {
	Paid   record.Amount         `json:"paid_ucr"`
	ByHour map[int]record.Amount `json:"by_hour_of_week_ucr"` // hour 0 is Monday 00:00
	Days   int                   `json:"from_days"`           // days of history used
	Past   *Backtest             `json:"last_week"`           // nil with less than two weeks of history
}

// A Backtest measures forecast accuracy. It predicts the last seven days from earlier data, and compares the
// prediction with the actual earnings.
type Backtest struct {
	Paid     record.Amount `json:"paid_ucr"`
	Forecast ForecastError `json:"forecast_error"`
	Naive    ForecastError `json:"naive_error"` // baseline that repeats the same hour of the previous week
}

// A ForecastError holds a forecast's hourly RMS error, hourly mean absolute error, and error in the weekly total.
type ForecastError struct {
	RMS  record.Amount `json:"hourly_rms_ucr"`
	Mean record.Amount `json:"hourly_mean_ucr"`
	Week record.Amount `json:"week_ucr"`
}

// Predict forecasts a node's earnings for the coming week from its past sales. The two time arguments are when the
// node began selling and the current time. Predict returns nil if there is less than a full day of history.
func Predict(list []sales.Sale, since, now record.Millis, zone *time.Location) *Forecast {
	past := hourly(list, max(since, now-Lookback), now, zone)
	if len(past) < 24 {
		return nil
	}
	f := &Forecast{ByHour: map[int]record.Amount{}, Days: min(len(past)/24, weeks*7)}
	for i, paid := range nextWeek(past) {
		f.ByHour[(sales.HourOfWeek(now.Time().In(zone))+i)%week] = amount(paid)
		f.Paid += amount(paid)
	}
	if n := len(past) - week; n >= week {
		f.Past = &Backtest{
			amount(mean(past[n:]) * week), forecastError(nextWeek(past[:n]), past[n:]),
			forecastError(past[n-week:n], past[n:]),
		}
	}
	return f
}

// The hourly function splits payments into hours of local time. It uses local time because owners and tenants keep
// their local routines across daylight saving changes.
func hourly(list []sales.Sale, since, now record.Millis, zone *time.Location) []float64 {
	wall := func(at record.Millis) record.Millis {
		_, offset := at.Time().In(zone).Zone()
		return at + record.Millis(offset)*1000
	}
	first, end := wall(since)/hour, wall(now)/hour
	paid := make([]float64, max(end-first, 0))
	for _, s := range list {
		from, length := wall(s.From), max(s.Until-s.From, 1)
		for h := max(from/hour, first); h < end && h*hour < from+length; h++ {
			paid[h-first] += float64(s.Paid) * float64(min(from+length, (h+1)*hour)-max(from, h*hour)) / float64(length)
		}
	}
	return paid
}

// nextWeek predicts hourly earnings as the mean plus daily and weekly seasonal patterns. The noisier a pattern is,
// the less weight it gets.
func nextWeek(past []float64) []float64 {
	whole := week // use whole weeks or days, so that all days have equal weight
	if len(past) < week {
		whole = 24
	}
	past = past[len(past)-min(len(past)/whole*whole, weeks*week):]
	fitted, level := make([]float64, len(past)+week), mean(past)
	for i := range fitted {
		fitted[i] = level
	}
	addPattern(fitted, past, 24)
	addPattern(fitted, past, week)
	return fitted[len(past):]
}

// addPattern adds a seasonal pattern with the given period to the fitted values. Each value is moved towards the mean
// of the same hour in all periods. The noisier the data, the smaller the move (James–Stein shrinkage).
func addPattern(fitted, past []float64, period int) {
	n := float64(len(past) / period)
	if n < 2 {
		return
	}
	means := make([]float64, period)
	for i, x := range past {
		means[i%period] += x / n
	}
	var between, within float64
	for i, x := range past {
		m := means[i%period]
		between, within = between+(m-fitted[i])*(m-fitted[i]), within+(x-m)*(x-m)
	}
	if noise := within / (n - 1); between > noise {
		for i := range fitted {
			fitted[i] += (1 - noise/between) * (means[i%period] - fitted[i])
		}
	}
}

func forecastError(forecast, paid []float64) ForecastError {
	var squares, sizes, sum float64
	for i := range paid {
		d := forecast[i] - paid[i]
		squares, sizes, sum = squares+d*d, sizes+math.Abs(d), sum+d
	}
	return ForecastError{amount(math.Sqrt(squares / week)), amount(sizes / week), amount(math.Abs(sum))}
}

func mean(all []float64) (sum float64) {
	for _, x := range all {
		sum += x
	}
	return sum / float64(len(all))
}

func amount(x float64) record.Amount { return record.Amount(math.Round(max(x, 0))) }
