// Accepts dropped files, shows upload progress, and keeps the form's contents if the job is rejected.
const form = document.getElementById('submit');
const [problem, button, progress] = ['.problem', 'button', 'progress'].map(s => form.querySelector(s));
const { bundled, module, input } = form.elements;

function show(text, busy = false) {
  problem.textContent = text;
  problem.hidden = !text;
  progress.hidden = !busy;
  button.disabled = busy;
}

function fill(input, files) {
  const list = new DataTransfer();
  for (const file of files) list.items.add(file);
  input.files = list.files;
  input.onchange();
}

bundled.onchange = () => {
  module.disabled = module.parentElement.hidden = Boolean(bundled.value);
  module.required = !bundled.value;
};
module.onchange = () => {
  bundled.value = '';
  bundled.onchange();
};

// A module opens its inputs by name, so each file gets a field for the name that it has under /in.
input.onchange = () => {
  const names = document.getElementById('input-names');
  const typed = new Map([...names.querySelectorAll('input')].map(field => [field.placeholder, field.value]));
  names.replaceChildren(...[...input.files].map(({ name }) => {
    const label = Object.assign(document.createElement('label'), { className: 'field', textContent: `Mount ${name} as` });
    label.append(Object.assign(document.createElement('input'), { name: 'input-name', placeholder: name, value: typed.get(name) ?? '' }));
    return label;
  }));
  names.hidden = !input.files.length;
};

// The browser may restore the form's values when the user comes back to the page.
addEventListener('pageshow', () => {
  bundled.onchange();
  input.onchange();
});

addEventListener('dragover', e => { e.preventDefault(); form.classList.add('dragging'); });
addEventListener('dragleave', () => form.classList.remove('dragging'));
addEventListener('drop', e => {
  e.preventDefault();
  form.classList.remove('dragging');
  if ([...e.dataTransfer.items].some(item => item.webkitGetAsEntry()?.isDirectory)) {
    return show('Directories cannot be dropped here. Use meshctl submit --input NAME=DIR');
  }
  for (const file of e.dataTransfer.files) {
    if (/\.wasm$/i.test(file.name)) fill(module, [file]);
    else fill(input, [...input.files].filter(f => f.name !== file.name).concat(file));
  }
});

form.onsubmit = e => {
  e.preventDefault();
  const request = new XMLHttpRequest(); // fetch does not report upload progress.
  request.upload.onprogress = p => progress.value = p.loaded / p.total;
  request.upload.onload = () => progress.removeAttribute('value');
  request.onerror = () => show('meshctl is not responding. Check the job list before you submit again.');
  request.onload = () => request.status === 200 ? location.assign(request.responseURL) : show(request.responseText);
  request.open('POST', form.action);
  request.send(new FormData(form));
  show('', true);
};
