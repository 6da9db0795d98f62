// Updates the document in place, so that focus, selection and scroll positions survive.

/**
 * Makes an element's content equal to HTML from the server.
 * @param {Element} target
 * @param {string} html
 * @returns {void}
 */
export function morph(target, html) {
  const template = document.createElement("template");
  template.innerHTML = html;
  updateChildren(target, template.content);
}

/**
 * Nodes with the same identity are updated instead of replaced.
 * @param {Node} node
 * @returns {string}
 */
function identity(node) {
  return node instanceof Element ? `${node.nodeName} ${node.getAttribute("data-key")}` : node.nodeName;
}

/**
 * @param {Node} parent
 * @param {Node} model
 * @returns {void}
 */
function updateChildren(parent, model) {
  const wanted = Array.from(model.childNodes);
  const identities = new Set(wanted.map(identity));
  Array.from(parent.childNodes).filter((old) => !identities.has(identity(old))).forEach((old) => old.remove());
  wanted.forEach((fresh, index) => {
    const old = parent.childNodes[index];
    if (old && identity(old) === identity(fresh)) update(old, fresh);
    else parent.insertBefore(fresh, old || null);
  });
  Array.from(parent.childNodes).slice(wanted.length).forEach((old) => old.remove());
}

/**
 * @param {Node} old
 * @param {Node} fresh
 * @returns {void}
 */
function update(old, fresh) {
  if (old.isEqualNode(fresh)) return;
  if (!(old instanceof Element && fresh instanceof Element)) {
    old.nodeValue = fresh.nodeValue;
    return;
  }
  if (old.hasAttribute("data-keep")) return;
  const value = fresh instanceof HTMLInputElement || fresh instanceof HTMLSelectElement ? fresh.value : null;
  old.getAttributeNames().filter((name) => !fresh.hasAttribute(name)).forEach((name) => old.removeAttribute(name));
  Array.from(fresh.attributes).forEach((attribute) => old.setAttribute(attribute.name, attribute.value));
  updateChildren(old, fresh);
  if (value !== null && old !== document.activeElement) Object.assign(old, { value });
}
