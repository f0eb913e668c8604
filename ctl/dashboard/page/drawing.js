// A canvas at the screen's resolution. It is repainted only when it has changed and is visible.

import { onOtherColours } from "./colours.js";

export class Drawing {
  // `paint` is given the pen, the width and the height.
  constructor(canvas, paint) {
    [this.canvas, this.paint] = [canvas, paint];
    [this.width, this.height] = [0, 0];
    [this.seen, this.stale, this.planned] = [false, true, false];
    new ResizeObserver(([{ contentRect }]) => {
      [this.width, this.height] = [contentRect.width, contentRect.height];
      this.change();
    }).observe(canvas);
    new IntersectionObserver((entries) => {
      this.seen = entries.at(-1).isIntersecting;
      this.plan();
    }).observe(canvas);
    onOtherColours(() => this.change());
  }

  change() {
    this.stale = true;
    this.plan();
  }

  plan() {
    if (this.planned || !this.seen || !this.stale) return;
    this.planned = true;
    requestAnimationFrame(() => this.draw());
  }

  draw() {
    [this.stale, this.planned] = [false, false];
    const { canvas, width, height } = this;
    const [across, down] = [Math.round(width * devicePixelRatio), Math.round(height * devicePixelRatio)];
    if (canvas.width !== across) canvas.width = across;
    if (canvas.height !== down) canvas.height = down;
    const pen = canvas.getContext("2d");
    pen.clearRect(0, 0, across, down);
    pen.save();
    pen.scale(devicePixelRatio, devicePixelRatio);
    this.paint(pen, width, height);
    pen.restore();
  }
}
