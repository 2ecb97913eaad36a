#!/usr/bin/env bash
# Compares the ONNX runner with onnxruntime on real models: wasm-examples/onnx/compare.sh [accuracy] [speed]
# The first run installs PyTorch and exports the models, which takes about 10 GB under $IDLEMESH_TOOLS. PYTHON names an
# interpreter that already has the packages, and MODELS another directory for the exports.
set -euo pipefail
cd "$(dirname "$0")/../.."
source .ci/env

[ $# -gt 0 ] || set -- accuracy speed
models=${MODELS:-$IDLEMESH_TOOLS/onnx-models} python=${PYTHON:-$IDLEMESH_TOOLS/torch/bin/python3}
if [ -z "${PYTHON:-}" ]; then
  [ -x "$python" ] || micromamba create -y -q -p "$IDLEMESH_TOOLS/torch" -c conda-forge python=3.14 pip
  "$python" -m pip install -q torch==2.13.0 torchvision==0.28.0 transformers==4.57.6 optimum-onnx==0.1.0 \
    onnx==1.24.0 onnxruntime==1.32.0 timm==1.0.32 pillow==12.3.0 soundfile==0.14.0 sentencepiece
fi

go build -o bin/meshctl ./cli/meshctl
IDLEMESH_HOME=$(mktemp -d)
trap 'rm -rf "$IDLEMESH_HOME"' EXIT
export IDLEMESH_HOME MESHCTL=$PWD/bin/meshctl
scripts=gpu/model/onnx/testdata

accuracy() {
  if [ ! -d "$models/media" ]; then # Two Debian packages supply a photograph of a cat and a line from an audiobook.
    (cd "$IDLEMESH_HOME" && apt-get download -q python3-skimage pocketsphinx-testdata)
    mkdir -p "$models/media"
    for package in "$IDLEMESH_HOME"/*.deb; do dpkg -x "$package" "$models/media"; done
  fi
  "$python" -B "$scripts/minilm.py"
  "$python" -B "$scripts/speech.py"
  "$python" -B "$scripts/accuracy.py" "$models" "$models"/media/usr/lib/python3/dist-packages/skimage/data/chelsea.png \
    "$models"/media/usr/share/pocketsphinx/test/data/librivox/*-0880.wav
}

# The garbage collector settings of .ci/env are meant for compilers, and users do not have them.
speed() { env -u GOGC -u GOMEMLIMIT "$python" -B "$scripts/speed.py" "$models" "${ROUNDS:-15}"; }

for part; do
  case $part in
    accuracy | speed) "$part" ;;
    *) echo "usage: $0 [accuracy] [speed]" >&2 && exit 2 ;;
  esac
done
