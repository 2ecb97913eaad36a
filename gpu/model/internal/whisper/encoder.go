package whisper

import (
	"encoding/binary"
	"fmt"
	"math"

	graph "idlemesh/gpu/model/internal/onnxgraph"
	"idlemesh/gpu/model/onnx"
)

const (
	// SampleRate is the number of audio samples in a second.
	SampleRate = 16_000
	// Window is the number of samples that the encoder takes at a time.
	Window = 30 * SampleRate

	fftSize   = 400
	hop       = 160
	bins      = fftSize/2 + 1
	positions = Window / hop / 2 // outputs of the encoder, each of which has a timestamp token
	padded    = Window - hop + fftSize
	epsilon   = 1e-5
)

// waveform converts 16-bit samples to the encoder's input. It fills the window with silence, and reflects its ends so
// that the frames of the spectrogram are centred.
func waveform(pcm []byte) onnx.Tensor {
	const margin = fftSize / 2
	x := make([]float32, Window+2*margin)
	for i := range len(pcm) / 2 {
		x[margin+i] = float32(int16(binary.LittleEndian.Uint16(pcm[2*i:]))) / (1 << 15)
	}
	for i := 1; i <= margin; i++ {
		x[margin-i], x[margin+Window-1+i] = x[margin+i], x[margin+Window-1-i]
	}
	return onnx.FromFloat32("waveform", []int{1, 1, padded}, x[:padded])
}

// buildEncoder adds the graph that computes the encoder's hidden states from a waveform.
func buildEncoder(b *graph.Builder, c Config, prefix string) {
	convolve := func(x graph.Value, name string, in, stride int) graph.Value {
		return b.Op("Gelu", b.Op("Conv", x, b.Weight(prefix+name+".weight", c.Width, in, 3),
			b.Weight(prefix+name+".bias", c.Width), graph.Ints("pads", 1, 1), graph.Ints("strides", stride)))
	}
	x := logMel(b, b.Input("waveform", onnx.Float32, 1, 1, padded), c.Mels)
	x = b.Op("Transpose", convolve(convolve(x, "conv1", c.Mels, 1), "conv2", c.Width, 2), graph.Ints("perm", 0, 2, 1))
	x = b.Op("Add", x, b.Weight(prefix+"embed_positions.weight", positions, c.Width))
	for i := range c.EncoderLayers {
		layer, d := fmt.Sprintf("%slayers.%d.", prefix, i), c.Width
		y := b.LayerNorm(x, layer+"self_attn_layer_norm", d, epsilon)
		y = b.Attention(b.Linear(y, layer+"self_attn.q_proj", d, d), b.Projection(y, layer+"self_attn.k_proj", d, d),
			b.Linear(y, layer+"self_attn.v_proj", d, d), "", d, c.EncoderHeads)
		x = b.Op("Add", b.Linear(y, layer+"self_attn.out_proj", d, d), x)
		y = b.Op("Gelu", b.Linear(b.LayerNorm(x, layer+"final_layer_norm", d, epsilon), layer+"fc1", d, c.EncoderFFN))
		x = b.Op("Add", b.Linear(y, layer+"fc2", c.EncoderFFN, d), x)
	}
	b.Output("last_hidden_state", b.LayerNorm(x, prefix+"layer_norm", c.Width, epsilon), 1, positions, c.Width)
}

// logMel computes Whisper's log-mel spectrogram. The short-time Fourier transform is a convolution, so that it runs on
// the device.
func logMel(b *graph.Builder, samples graph.Value, mels int) graph.Value {
	power := func(basis string) graph.Value {
		part := b.Op("Conv", samples, b.Input(basis, onnx.Float32, bins, 1, fftSize), graph.Ints("strides", hop))
		return b.Op("Mul", part, part)
	}
	x := b.Op("MatMul", b.Input("mel_filters", onnx.Float32, mels, bins), b.Op("Add", power("cos"), power("sin")))
	x = b.Op("Mul", b.Op("Log", b.Op("Max", x, b.Scalar(1e-10))), b.Scalar(1/math.Ln10))
	x = b.Op("Max", x, b.Op("Sub", b.Op("ReduceMax", x), b.Scalar(8)))
	return b.Op("Mul", b.Op("Add", x, b.Scalar(4)), b.Scalar(0.25))
}

// filters returns the inputs of logMel that never change. A Builder has no large constants.
func filters(mels int) []onnx.Tensor {
	return []onnx.Tensor{fourierBasis("cos", math.Cos), fourierBasis("sin", math.Sin), melFilters(mels)}
}

// fourierBasis returns a sine or cosine for each frequency bin, multiplied by a periodic Hann window.
func fourierBasis(name string, wave func(float64) float64) onnx.Tensor {
	var period, hann [fftSize]float64
	for i := range fftSize {
		angle := 2 * math.Pi * float64(i) / fftSize
		period[i], hann[i] = wave(angle), (1-math.Cos(angle))/2
	}
	basis := make([]float32, 0, bins*fftSize)
	for bin := range bins {
		for i := range fftSize {
			basis = append(basis, float32(hann[i]*period[bin*i%fftSize]))
		}
	}
	return onnx.FromFloat32(name, []int{bins, 1, fftSize}, basis)
}

// melFilters returns triangular filters of equal area on Slaney's mel scale, which is linear up to 1 kHz and
// logarithmic above.
func melFilters(mels int) onnx.Tensor {
	const knee, kneeMel = 1000.0, 15.0
	step := math.Log(6.4) / 27
	top := kneeMel + math.Log(SampleRate/2/knee)/step
	edge := func(i int) float64 {
		mel := top * float64(i) / float64(mels+1)
		if mel < kneeMel {
			return knee * mel / kneeMel
		}
		return knee * math.Exp(step*(mel-kneeMel))
	}
	filters := make([]float32, 0, mels*bins)
	for i := range mels {
		low, centre, high := edge(i), edge(i+1), edge(i+2)
		for bin := range bins {
			hertz := float64(bin) * SampleRate / fftSize
			height := max(0, min((hertz-low)/(centre-low), (high-hertz)/(high-centre)))
			filters = append(filters, float32(height*2/(high-low)))
		}
	}
	return onnx.FromFloat32("mel_filters", []int{mels, bins}, filters)
}
